"""Check each sentence of a drawn store's story against the messages and logs of its trace.

    python tests/verdicts/story_truth.py TRACE...

The checks know the store's protocol, which demi does not. A sentence that none of them knows counts as false.
"""

import re
import sys
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.trace.codec import load

SERVER = r"n\d"
FAULT_WORDS = {
    "cut": "cut|isolated|drops all packets|blocked",
    "heal": "heals|ends|arrive again|flow",
    "crash": "crashes",
    "restart": "restarts",
}


def normalize(text):
    return " ".join(str(text).split())


class Truth:
    """Each method `check_...` has the pattern of its sentences as its docstring."""

    def __init__(self, trace):
        self.entries = [None, *trace.entries]
        self.arrived = {entry.id for entry in trace.entries if not entry.fell}
        steps = {entry.id: step for step, entry in enumerate(trace.entries, 1)}
        self.sent = defaultdict(list)
        for step, entry in enumerate(trace.entries, 1):
            if ">" in entry.id and entry.msg is not None and not entry.is_external:
                self.sent[steps.get(entry.cause)].append((entry.id, normalize(entry.msg)))
            for message in entry.extra.get("undelivered", ()):
                self.sent[step].append((message["id"], normalize(message["msg"])))

    def is_true(self, step, text):
        for leader in re.findall(rf"({SERVER}) \(leader\)", text):
            if not self.leads(leader, step):
                return False
        for leader in re.findall(rf"({SERVER}) \(last known leader\)", text):
            if not any(self.leads(leader, earlier) for earlier in range(step, 0, -1)):
                return False
        text = re.sub(r" \((last known )?leader\)", "", text)
        for name in dir(self):
            check = getattr(self, name)
            if name.startswith("check_") and (match := re.fullmatch(check.__doc__, text)):
                return bool(check(step, *match.groups()))
        return self.is_injection(step, text)

    def leads(self, server, step):
        """Return whether a server's last message up to a step is one that only a leader sends."""
        for earlier in range(step, 0, -1):
            entry = self.entries[earlier]
            if entry.name.node == server and not entry.is_external:
                if any(line.startswith("became leader") for line in entry.log[-1:]):
                    return True
                peers = (text for sent, text in self.sent[earlier] if ">client" not in sent)
                if verbs := {text.split()[0] for text in peers} - {"no", "outdated", "denied"}:
                    return "append" in verbs
        return False

    def has_sent(self, step, sender, receiver, text):
        if not text and any(
            sent.startswith(f"{sender}>{receiver}:") for sent in self.entries[step].out
        ):
            return True
        text = text or ""
        return any(
            sent.startswith(f"{sender}>{receiver}:")
            and content.startswith(text.removesuffix("..."))
            for sent, content in self.sent[step]
        )

    def has_logged(self, step, text):
        return any(text in line for line in self.entries[step].log)

    def list_calls(self, step, name, arguments):
        """Return the client's lines on a call, from a step on."""
        lines = (line.replace('"', "") for entry in self.entries[step:] for line in entry.log)
        return [line for line in lines if f" {name}({arguments})" in line]

    def check_answer(self, step, server, other, text):
        r"""(n\d) answers (n\d)(?:: (.*))?"""
        is_asked = self.entries[step].id.startswith(f"{other}>{server}:")
        return is_asked and self.has_sent(step, server, other, text)

    def check_sending(self, step, server, others, text):
        r"""(n\d) sends to ([^:]+)(?:: (.*))?"""
        return all(self.has_sent(step, server, other, text) for other in re.findall(SERVER, others))

    def check_connecting(self, step, server, others):
        r"""(n\d) connects to (.*)"""
        links = {sent.partition("#")[0] for sent in self.entries[step].out}
        return all(f"{server}>{other}:connect" in links for other in re.findall(SERVER, others))

    def check_response(self, step, server, sender, text):
        r"""(n\d) answers a client(?: when a timer fires| after a message from (n\d): (.*))?"""
        is_occasion = sender is None or self.check_arrival(step, server, sender, text)
        return is_occasion and self.has_sent(step, server, "client", "")

    def check_arrival(self, step, server, sender, text):
        r"""(n\d) gets from (n\d): (.*)"""
        entry = self.entries[step]
        is_link = entry.id.startswith(f"{sender}>{server}:")
        return is_link and normalize(entry.msg).startswith(text.removesuffix("..."))

    def check_loss(self, step, sender, receiver, text):
        r"""lost from (n\d) to (n\d): (.*)"""
        return any(
            sent.startswith(f"{sender}>{receiver}:") and sent not in self.arrived
            for earlier in range(step + 1)
            for sent, content in self.sent[earlier]
            if content.startswith(text.removesuffix("..."))
        )

    def check_lateness(self, step, sender, receiver, text):
        r"""late from (\w+) to (\w+): (.*)"""
        return any(self.has_sent(earlier, sender, receiver, text) for earlier in range(1, step))

    def check_late_arrival(self, step, sender, receiver):
        r"""the late message from (\w+) to (\w+) arrives"""
        return self.entries[step].id.startswith(f"{sender}>{receiver}:")

    def check_awaited_line(self, step, kind):
        r"""wait for the log line '(.*)'"""
        lines = (line for entry in self.entries[1 : step + 2] for line in entry.log)
        return any(all(word in line for word in re.findall("[a-z]+", kind)) for line in lines)

    def check_log(self, step, server, text):
        r"""(n\d) logs(?::| \d+ times:)? "?((?!that it leads).*?)"?"""
        return self.entries[step].name.node == server and self.has_logged(step, text)

    def check_claim(self, step, server, rival):
        r"""(n\d) logs that it leads(?: again)?(?:, while (n\d) still does)?"""
        has_rival = rival is None or self.leads(rival, step)
        return has_rival and self.check_log(step, server, "became leader")

    def check_leader(self, step, server, rival):
        r"""(n\d) leads(?: again)?(?:, while (n\d) still does)?(?:: it .*)?"""
        return self.leads(server, step) and (rival is None or self.leads(rival, step))

    def check_start(self, step, leader):
        r"""start: [^;]*(?:; (n\d) leads)?"""
        return leader is None or self.leads(leader, step)

    def check_beginning(self, step, name, arguments, server):
        r"""(\w+)\((.*?)\) (?:is sent to (n\d)|begins)(?:, and waits)?"""
        lines = [line.replace('"', "") for line in self.entries[step].log]
        return any(
            line.startswith(server or "") and f" {name}({arguments})" in line for line in lines
        )

    def check_call(self, step, name, arguments, server, outcome):
        r"""(\w+)\((.*?)\) on (n\d): (.*?)(?: after [\d.]+ m?s)?"""
        own = [line for line in self.list_calls(step, name, arguments) if line.startswith(server)]
        end = "".join(own[1:2]).partition(") ")[2]
        is_failure = outcome in ("no response", "refused", "unknown")
        return self.check_beginning(step, name, arguments, server) and is_failure != end.startswith(
            "ok"
        )

    def check_acknowledgement(self, step, server, name, arguments):
        r"""(n\d) acknowledges (\w+)\((.*?)\)(?:; .*)?"""
        is_response = self.entries[step].id.startswith(f"{server}>client:")
        return is_response and ") ok" in self.list_calls(step, name, arguments)[0]

    def check_wrong_result(self, step, server, name, arguments, missing):
        r"""(n\d) (\w+)\((.*?)\)(?:: - (\d+) .*|:? .*)"""
        lines = [line.replace('"', "") for line in self.entries[step].log]
        own = [
            line for line in lines if line.startswith(server) and f" {name}({arguments})" in line
        ]
        return own and not (missing and missing in own[0].partition(") ")[2].split())

    def check_crash(self, step, server):
        r"""(n\d) fails by itself"""
        return self.entries[step].fail and self.entries[step].name.node == server

    def check_time(self, step):
        r"""wait [\d.]+ s(?:, while the clients read)?|confirmed: .*"""
        return True

    def is_injection(self, step, text):
        """Return whether a step is a fault, a repair or an input of that kind, on the first named server."""
        entry = self.entries[step]
        kind = entry.id.removeprefix("ext:").partition("(")[0]
        named = re.findall(SERVER, text)
        is_there = not named or named[0] in f"{entry.id} {entry.msg}"
        return entry.is_external and is_there and bool(re.search(FAULT_WORDS.get(kind, ""), text))


def check_story(trace):
    """Return the sentences of a story, and the false ones. Only a minimized run tells its waits."""
    trace = replace(trace, header=replace(trace.header, parent=trace.header.parent or "original"))
    truth = Truth(trace)
    sentences = []
    for event in tell_story(chart_of(trace)):
        text = re.sub(r"^\d+\. ", "", event.text.strip())
        sentences.append((event.step, text))
        further = (row.strip() for row in event.more if row.strip().startswith("and "))
        sentences += ((event.step, text.split()[0] + row.removeprefix("and")) for row in further)
    false = [f"{step}: {text}" for step, text in sentences if not truth.is_true(step, text)]
    return [text for _, text in sentences], false


if __name__ == "__main__":
    for path in sys.argv[1:]:
        told, untrue = check_story(load(Path(path)))
        print(f"{path}: {len(untrue)} of {len(told)} sentences are false", *untrue, sep="\n  ")
