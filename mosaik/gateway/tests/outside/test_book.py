"""The book's page about the gateway, against the tutorial's theatre."""

import re
import shlex
import shutil
import subprocess
import sys

from cluster import PROGRAMS, REPOSITORY, Cluster, until

BOOK = REPOSITORY / "book/src"


def listings(language: str) -> list[str]:
    return re.findall(f"```{language}\n(.*?)```", (BOOK / "gateway.md").read_text(), re.DOTALL)


def command(program: str) -> list[str]:
    """The arguments with which the page runs a program."""
    lines = "".join(listings("sh")).replace("\\\n", "").splitlines()
    return next(shlex.split(line)[1:] for line in lines if line.startswith(program))


class Book(Cluster):
    def test_page_works_as_written(self) -> None:
        del self.env["MOSAIK_NETWORK"], self.env["MOSAIK_OFFLINE"]
        for name in "abc":
            env = {"MOSAIK_TAGS": "storage", "MOSAIK_NAME": name, "MOSAIK_DATA_DIR": name}
            self.start(PROGRAMS / "examples/tutorial_release", "serve", env=env)
        gateway = self.start(PROGRAMS / "mosaik-gateway", *command("mosaik-gateway"))
        until("the theatre", lambda: self.http.get("http://localhost:8700/v1/openapi.json").is_success)

        shutil.copy(BOOK / "seats.html", self.dir / "index.html")
        self.start(sys.executable, "-m", "http.server", "--bind", "127.0.0.1", stderr=subprocess.DEVNULL)
        until("the page", lambda: self.http.get("http://localhost:8000").is_success)
        evaluate = self.browser("http://localhost:8000")
        until("all seats", lambda: evaluate("left.textContent") == '"10"')

        for line, output in re.findall(r"\$ (.*)\n(.*)\n", listings("console")[0]):
            self.assertEqual(self.run_tool(*shlex.split(line)), output)
        self.run_tool("openapi-python-client", *command("openapi-python-client"))
        program = self.start(sys.executable, "-u", "-c", listings("python")[0], stdout=subprocess.PIPE, text=True)
        self.assertEqual([program.stdout.readline().strip() for _ in range(3)], ["True", "erin", "fay"])
        until("two sales", lambda: evaluate("left.textContent") == '"8"')

        # The script continues at a new gateway, and repeats no buyer.
        gateway.terminate()
        gateway.wait()
        self.start(PROGRAMS / "mosaik-gateway", *command("mosaik-gateway"))
        until("the theatre", lambda: self.http.get("http://localhost:8700/v1/openapi.json").is_success)
        sale = {"sale": {"buyer": "gus", "seats": 1}}
        self.http.post("http://localhost:8700/v1/groups/tuesday/call/sell", json=sale).raise_for_status()
        self.assertEqual(next(line for line in program.stdout if not line.startswith("reconnecting")), "gus\n")
