"""Python services that register under leases, while services and members are killed and paused."""

import signal
import subprocess
import sys
import time

from cluster import HERE, Cluster, until

API = "http://127.0.0.1:8700/v1"
LEASE = 4
# The time for the removal to commit, and for the next poll to see it.
MARGIN = 0.5


class Leases(Cluster):
    def setUp(self) -> None:
        super().setUp()
        self.nodes = [self.node(name) for name in "abc"]
        self.gateway(8700, "--read", "shop.stock", "--write", "shop.stock")
        self.services = {name: self.service(name) for name in ("web1", "web2", "web3")}
        until("three services", lambda: len(self.registered() or {}) == 3)

    def service(self, name: str) -> subprocess.Popen:
        return self.start(sys.executable, HERE / "service.py", API, name, str(LEASE))

    def registered(self) -> dict[str, str] | None:
        """The number of registrations of each service, or `None` while the store does not answer."""
        response = self.http.get(f"{API}/stores/shop/stock")
        return {item["key"]: item["value"] for item in response.json()} if response.is_success else None

    def check_steady(self, *names: str) -> None:
        """Checks that exactly these services keep their first registration for two leases."""
        end = time.monotonic() + 2 * LEASE
        while time.monotonic() < end:
            self.assertEqual(self.registered(), dict.fromkeys(names, "1"))
            time.sleep(0.1)

    def check_kill(self, name: str) -> None:
        self.services[name].kill()
        killed = time.monotonic()
        until("the removal", lambda: name not in (self.registered() or {name}))
        self.assertLess(time.monotonic() - killed, LEASE + MARGIN)

    def check_return(self) -> None:
        until("the store", lambda: self.registered() is not None)
        self.check_steady(*self.services)
        # The grace of the outage has ended with the first renewal.
        self.check_kill("web1")

    def test_killed_service_vanishes_within_its_lease(self) -> None:
        self.check_steady(*self.services)
        self.check_kill("web2")
        self.check_steady("web1", "web3")

    def test_restart_of_all_members_removes_no_live_service(self) -> None:
        for node in self.nodes:
            node.kill()
            node.wait()
        time.sleep(3 * LEASE)
        self.nodes = [self.node(name) for name in "abc"]
        self.check_return()

    def test_pause_of_all_members_removes_no_live_service(self) -> None:
        for node in self.nodes:
            node.send_signal(signal.SIGSTOP)
        time.sleep(3 * LEASE)
        for node in self.nodes:
            node.send_signal(signal.SIGCONT)
        self.check_return()
