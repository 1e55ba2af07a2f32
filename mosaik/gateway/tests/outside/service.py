"""A service that keeps itself registered through the gateway: `python service.py API NAME SECONDS`.

Its item in the shop's `stock` counts its registrations, so a reader can tell whether it has ever lost its lease.
"""

import itertools
import sys
import time

import httpx

api, name, seconds = sys.argv[1], sys.argv[2], int(sys.argv[3])
# A request that hangs must not use up the lease.
http = httpx.Client(base_url=api, timeout=seconds / 3)


def send(method: str, path: str, **options) -> httpx.Response:
    """Repeats a request until the store answers. That is safe here: at worst, an unused lease is left to expire."""
    while True:
        try:
            response = http.request(method, path, **options)
            if response.is_success or response.is_client_error:
                return response
        except httpx.TransportError:
            pass
        time.sleep(0.2)


for registration in itertools.count(1):
    lease = send("POST", "leases/shop", params={"ttl": f"{seconds}s"}).raise_for_status().json()["id"]
    response = send("PUT", f"stores/shop/stock/items/{name}", params={"lease": lease}, json=registration)
    while response.is_success:
        time.sleep(seconds / 3)
        response = send("POST", f"leases/shop/{lease}")
    if response.json()["code"] != "lease_ended":
        sys.exit(response.text)
