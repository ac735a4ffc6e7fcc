"""Tells the operator which options the state machine runs with (`machine/options.py`)."""

from typing import Any

from raftkv.machine.options import Options, Values, as_flag


class OptionsLog:
    def __init__(self, options: Options, log: Any) -> None:
        self._options = options
        self._log = log
        self._logged: Values = {}
        if options.undecided:
            log.warning(
                "machine_options_local",
                options=options.undecided,
                reason="these options are not in the log. If writes read them, changing them changes existing data",
                to_do="list all options that writes read in the class attribute replicated_options, which may be empty",
            )

    def on_tick(self) -> None:
        options = self._options
        replicated = options.to_record(options.in_use)  # a local option may be a secret
        if replicated == self._logged:
            return
        self._logged = replicated
        self._log.info("machine_options", in_use=as_flag(options.by_parameter(replicated)))
        if pending := options.changes_in(options.configured):
            self._log.warning(
                "machine_options_pending",
                configured=as_flag(options.by_parameter(pending)),
                reason="the values in the log apply until all members are running with the same new ones",
            )
