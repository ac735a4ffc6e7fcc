"""The command line. It parses arguments and prints, and lower layers do the work.

Begin with `commands.py`, which declares every command, and imports its module only when it runs. Most modules have the
name of their command, such as `serve.py`, `dev.py` and `status.py`.

    main.py            the program: turns errors into messages and exit codes
    options.py         options that several commands share
    survey.py          asks all members for their status
    tables.py          output. `progress.py` has the progress bars
    kubernetes/        what the pods of the Helm chart run
    redis_server/      the program ``raftkv-server``
"""
