"""Decide what the end of a program means: a normal end, an orderly stop, a failed start or a crash."""

from __future__ import annotations

import re
import signal

from demi.core.clusters.membership import Standing
from demi.core.error_lines import without_colours
from demi.core.errors import EndlessStepError, TargetError
from demi.core.events import Kind
from demi.core.invariant import FATAL_LINE, Failure
from demi.core.redaction import known_secrets
from demi.core.secrets import mask_text
from demi.faults.clusters.point_remarks import ENDLESS_LOOP
from demi.interpose.processes.crash_loops import HOPELESS_NS, note_exit_series
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.nodes.commands import NodeCommands
from demi.interpose.processes.output.crash_reports import find_final_report
from demi.interpose.processes.output.exits import (
    advise_start,
    diagnose_start,
    error_output,
    exit_output,
    fatal_output,
    refuse_unloaded_upgrade,
)
from demi.interpose.processes.output.unsupported import UnsupportedFeatureError

# values of `ProcessNode.ended`
_SUCCESS = "code 0"

_ABORTS = {
    f"signal {number}"
    for number in (signal.SIGABRT, signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE)
}

_LOOP_LINES = 20  # that are kept of the output of an endless loop

_PANIC = re.compile(
    r"^(panic|fatal error): | panicked at |\bAssertionError\b|\b[Aa]ssertion\b.* failed|\bPANIC: "
)
"""How Go, Rust, Python, Java, Node, C and PostgreSQL report a broken assumption."""


class NodeExits(NodeCommands):
    """The part of `ProcessWorld` that handles the exits of programs."""

    def _program_of(self, node: int) -> str:
        """Return the name of a node's program, or "" if it only runs commands."""
        return next(iter(self._release_of(node).words), "").rpartition("/")[2]

    def _accept_exit(self, host: ProcessNode) -> bool:
        """Handle the end of a program that was asked to stop, is no full member, or has met a fault
        point or a faulty disk, or else return False.
        """
        output = self.outputs[host.index]
        standing = self.services.standing_of(host)
        is_at_point = host.point is not None and host.point.excuses_exit
        is_at_disk_fault = host.has_met_disk_fault and not self._servers[host.index].ends
        has_shut_down = self.services.has_shut_down(host) and not output.fatal
        # A server may exit until the others know it, or once they have removed it, but it may not abort.
        has_aborted = host.ended in _ABORTS or any(map(_PANIC.search, self._log))
        is_checked = standing is Standing.MEMBER or (has_aborted and standing is not Standing.SPARE)
        if is_checked and not (is_at_point or is_at_disk_fault or has_shut_down):
            return False
        self._log.append(f"the program of {host.name} ended: {format_exit(host.ended)}")
        if self.services.is_stopping(host.index):
            self.stop(host.index)
            self._outside.refresh()
        else:
            output.fatal = False
            if is_at_point:
                host.point.restart_soon()
            elif is_at_disk_fault:
                self.services.await_disk(host)
            elif standing.is_restarted:
                self.notices.add(f"{host.name} exited while it joined, and was started again")
            self.services.excuse_exit(host)
            self.net.flush()
        return True

    def _end_loop(self, host: ProcessNode, error: EndlessStepError) -> None:
        """Make a failure of a step that never ends after a fault point. Without it, the server has worked."""
        program = self._program_of(host.index)
        self._log[_LOOP_LINES:] = host.stall_notes
        self.current.failure = Failure(host.name, ENDLESS_LOOP, program, error.what, program)
        self.stop(host.index)
        self._outside.refresh()

    def _quote_exit(self, host: ProcessNode) -> str:
        """Return the output that says why a node's program has ended."""
        output = self.outputs[host.index]
        if output.fatal:
            # The line comes first, since a report shortens this text. What follows it may be its details.
            following = output.lines[output.lines.index(output.fatal_line) :]
            return fatal_output(known_secrets().masks.data(following))
        # Secrets are masked before one can be cut in two.
        lines = known_secrets().masks.data([*self.outputs[host.index].lines])
        is_starting = self.current.event[0] == Kind.START or (
            (host.is_packaged or host.runs_workload) and not self.has_had_fault
        )
        if is_starting:
            return error_output(lines)
        if host.is_packaged:  # The errors of earlier steps are mostly those of the faults.
            return error_output(lines, max(0, len(lines) - len(self._log)))
        return exit_output(lines)

    def _handle_exit(self, node: int) -> None:
        """Handle the exit or fatal output of a node's program: a normal end, a start-up error, or a crash."""
        host = self.kernel.hosts[node]
        server = self._servers[node]
        ended = host.ended
        if server.ends and ended == _SUCCESS and self.outputs[node].fatal:
            ended = FATAL_LINE  # The exit in the same step has overwritten this reason.
        last = self._quote_exit(host)
        self._log.append(f"the program of {host.name} ended: {format_exit(ended)}")
        if self.services.runs_upgrade(node):
            refuse_unloaded_upgrade(host.name, last)
        if self._survives_exit(host, ended):
            return
        if server.ends and ended == _SUCCESS:
            self.finished.add(node)
        else:
            self._blame_limits(node, format_exit(ended))
            program = self._program_of(node)
            causes = self._refusals.causes_of_exit(program, host.denied, last)
            lacks = ", ".join([*host.lacks, *host.refused])
            last += "".join(f" ({remark})" for remark in self._list_remarks(host, lacks))
            # A script that reports its result at once has not failed to start.
            if self.current.event[0] == Kind.START and not (server.ends and ended == FATAL_LINE):
                why, remedy = diagnose_start(server, last)
                if not why:
                    why = f"{format_exit(ended)}, without {lacks}" if lacks else format_exit(ended)
                    remedy = advise_start(host, server, last, self._beside)
                raise TargetError(
                    f"the program of {host.name} exited while starting: {why}",
                    where=mask_text(f"{program}: {without_colours(last)}", server.environment),
                    remedy=remedy,
                )
            if causes:
                raise UnsupportedFeatureError(
                    f"the program of {host.name} ended ({format_exit(ended)}) after asking for"
                    f" {', '.join(causes)}, which demi does not provide",
                    where=f"{program}: {last}",
                    remedy="switch that feature off in the program's settings, or pass black_box=True",
                )
            if ended == _SUCCESS:
                self.notices.add(
                    f"the program of {host.name} exited with code 0, which counts as a crash; if it is"
                    " meant to exit, give it demi.Server(..., ends=True)"
                )
            if name := self.services.find_obeyed_signal(host):
                self.assume(f"{host.name} is meant to keep running after {name}")
            if host is self._damaged:
                self._condition = f"{host.name} is meant to keep running with {self._damage}"
            output = known_secrets().masks.data([*self.outputs[node].lines])
            report = find_final_report(
                output, recent=len(self._log) - 1
            )  # The last line is demi's.
            failure = Failure(host.name, format_exit(ended), program, last, program, report=report)
            self.current.failure = failure
        self.stop(node)
        self._outside.refresh()

    def _list_remarks(self, host: ProcessNode, lacks: str) -> list[str]:
        """Return what else a reader should know about a program that has exited."""
        remarks = []
        if lacks:
            remarks.append(f"it asked for {lacks}, which processes do without here")
        if self._compose is not None and self._compose.has_given_up(host):
            seconds = HOPELESS_NS // 10**9
            remarks.append(f"it has kept exiting for {seconds} seconds with no fault in force")
        if host.strays:
            remarks.append(f"it writes {', '.join(host.strays)}, where other runs write, too")
        return remarks

    def _hides_panic(self, host: ProcessNode, ended: str) -> bool:
        """Return whether a restart would hide a panic. Many services panic until their database is up."""
        if self._compose is None:
            return False
        if ended == _SUCCESS or self._servers[host.index].restart == "no":
            return False
        has_started = self._compose.has_listened(host) or self.has_had_fault
        return has_started and any(map(_PANIC.search, self._log))

    def _survives_exit(self, host: ProcessNode, ended: str) -> bool:
        """Leave a node up if its program is a service that may exit like this, and return whether it is."""
        how, _, code = ended.partition(" ")
        has_crashed = how != "code" or self.outputs[host.index].fatal
        if not has_crashed and self._hides_panic(host, ended):
            self.assume(
                f"a panic or failed assertion of {host.name} matters although `restart` starts it again"
            )
            return False
        if has_crashed or not (self._compose and self._compose.takes_exit(host, int(code))):
            return False
        if self._compose.has_begun_to_loop(host):
            note_exit_series(host.name, format_exit(ended), self._quote_exit(host))
        self.services.excuse_exit(host)
        self._compose.begin(host)
        return True


def format_exit(ended: str) -> str:
    """Format how a process ended, such as `SIGABRT` or `exit 1`."""
    word, _, number = ended.partition(" ")
    if word == "signal":
        return signal.Signals(int(number)).name
    return f"exit {number}" if word == "code" else ended
