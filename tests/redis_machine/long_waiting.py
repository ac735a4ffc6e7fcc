"""`python -m tests.redis_machine.long_waiting --sequences 5000` runs many random sequences of blocking commands on the
machine or a cluster, and on a real redis-server. See waiting.py."""

import argparse
from functools import partial

from tests.redis_machine.waiting import ClusterSide, MachineSide, RealSide, draw_step, play_all
from tests.redis_machine.waiting_streams import draw_group_step, draw_stream_step
from tests.support.redis_server import start_redis_server


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sequences", type=int, default=1000)
    parser.add_argument("--first-seed", type=int, default=1000)
    parser.add_argument(
        "--cluster", type=int, choices=(1, 2), help="play on a cluster, with all clients at this member"
    )
    parser.add_argument("--streams", action="store_true", help="clients wait for streams instead of lists")
    options = parser.parse_args()
    draw = draw_step
    if options.streams:
        draw = draw_group_step if options.cluster is None else draw_stream_step
    seeds = range(options.first_seed, options.first_seed + options.sequences)
    with start_redis_server() as port:
        ours = MachineSide if options.cluster is None else partial(ClusterSide, options.cluster)
        steps, served = play_all(seeds, ours, lambda: RealSide(port), draw=draw)
    print(f"{len(seeds)} sequences, {steps} steps, {served} clients served after waiting: no difference")


if __name__ == "__main__":
    main()
