"""Programs that only mypy reads, in `make lint`. A line with `type: ignore` must be an error, or mypy reports it."""
