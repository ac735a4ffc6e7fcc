"""A machine that keeps its data in a private attribute, which no snapshot holds."""

import raftkv

WARNING = (
    "A write has changed Store.__data, which no snapshot holds, so a restart can lose its content. Keep data in a field"
    " that the class body declares, such as data: raftkv.Map[str, int]"
)


class Store(raftkv.Machine):
    def __init__(self):
        self.__data = {}

    @raftkv.write
    def put(self, key: str, value: str) -> None:
        self.__data[key] = value

    @raftkv.read
    def get(self, key: str) -> str | None:
        return self.__data.get(key)
