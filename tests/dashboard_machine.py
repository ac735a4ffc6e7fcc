"""``python -m tests.dashboard_machine [DIRECTORY]``: check how the dashboard shows a `Machine`, which has no keys, and
that its filling outbox raises both alerts. DIRECTORY gets screenshots. Needs Chromium and Prometheus.
"""

import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.integration.cluster import Cluster, free_ports, wait_until
from tests.support.browser import Browser
from tests.support.prometheus import prometheus

SHOP: Final = ("--machine", "examples.orders.shop:Shop", "--effects-paused", "yes", "--effects-outbox-max", "10")
TILE: Final = "document.querySelector('.tile:nth-child(3)')"
STAGES: Final = (
    (range(5), "", ""),
    (range(5, 8), "warn", "RaftkvOutboxFillingUp"),
    (range(8, 10), "bad", "RaftkvOutboxFull"),
)
"""The orders to place, and then the colour of the tile and the alert."""


def _check_page(browser: Browser, pending: int, colour: str) -> None:
    browser.wait(f"{TILE}?.querySelector('strong').innerText === '{pending}' && {TILE}.className === 'tile {colour}'")
    text = browser.run("document.body.innerText").lower()
    assert "pending effects" in text, text
    assert [words for words in ("keys", "hit ratio", "undefined", "nan") if words in text] == [], text
    assert ("raftkv outbox --discard" in text) == bool(colour), text
    assert not browser.errors, browser.errors
    if sys.argv[1:]:
        browser.save_picture(Path(sys.argv[1], f"machine-{pending}.png"))


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        cluster, http_ports = Cluster(Path(name), 3, *SHOP), free_ports(3)
        for member, port in zip(cluster, http_ports, strict=True):
            member.env["RAFTKV_HTTP_PORT"] = str(port)
        with (
            cluster,
            cluster.wait_leader().client() as client,
            prometheus(Path(name), http_ports, is_hasty=True) as query,
            Browser(f"http://127.0.0.1:{http_ports[0]}/") as browser,
        ):
            client("STOCK.ADD", "tea", 100)
            for orders, colour, alert in STAGES:
                for order in orders:
                    client("ORDER.PLACE", order, "tea", 1, 500, "good")
                _check_page(browser, orders.stop, colour)
                if alert:
                    firing = f'ALERTS{{alertname="{alert}", alertstate="firing"}}'
                    wait_until(firing, lambda firing=firing: query(firing))


if __name__ == "__main__":
    main()
