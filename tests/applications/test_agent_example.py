"""`examples/agent.py`."""

from examples import agent


def test_the_run_resumes_without_repeating_a_step(capsys):
    agent.main()
    assert capsys.readouterr().out.splitlines() == [
        "step: charged",
        "killing the leader while the order waits for approval",
        "step: shipped",
        "finished: charged, approved, shipped",
    ]
