"""``raftkv check-code``: prints the result of `archive/code_check.py`."""

from functools import partial

from raftkv.archive.code_check import CodeCheck
from raftkv.archive.recordings import recordings_at
from raftkv.cli.source import Source
from raftkv.cli.tables import print_line, spinner
from raftkv.server.machine_loading import make_machine
from raftkv.settings import Settings


def show_check(source: Source, settings: Settings) -> bool:
    """Return whether the code is safe."""
    checks = []
    for recording in recordings_at(source.files, source.path, is_folder=source.is_folder):
        with spinner(f"checking {recording.name}"):
            check = CodeCheck(source.files, recording, partial(make_machine, settings))
        checks.append(check)
        print_line(f"{recording.name}:")
        findings = {"ok": check.passed, "pending": check.pending, "warning": check.warnings, "problem": check.problems}
        for label, texts in findings.items():
            for text in texts:
                print_line(f"  {label}: {text}")
    if any(each.problems for each in checks):
        print_line("NOT SAFE: do not deploy this code on this data.")
        return False
    if any(each.warnings for each in checks):
        print_line("Safe with limits: this code starts on this data, but read the warnings.")
    else:
        print_line("Safe: this code keeps the data, and gives the recorded results.")
    if any(each.pending for each in checks):
        print_line(
            "Pending effects get their arguments by position, also after a clean stop. Check that each parameter has"
            " kept its meaning: see docs/guides/changing-code.md#change-an-effect"
        )
    return True
