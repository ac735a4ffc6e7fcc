"""Text from the network, made safe to show to people."""


def visible(text: str) -> str:
    """Return `text` with codes such as ``\\x1b`` for the characters that cannot be seen, except line ends. Otherwise
    they could command a terminal, or turn the text after them round."""
    return "".join(each if each.isprintable() or each == "\n" else ascii(each)[1:-1] for each in text)
