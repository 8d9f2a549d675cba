"""Keep the methods of the public worlds that `diagnostics()` has replaced. demi itself calls none."""

from __future__ import annotations

from demi.core.world import Reply, RunDiagnostics


class ReleasedDiagnostics:
    """Offers single fields of a world's diagnostics under the names that released versions have."""

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far; see `SupportsDiagnostics`."""
        raise NotImplementedError

    def cut_off(self) -> list[str]:
        """Return the timers that did not fire only because of the run's time limit."""
        return list(self.diagnostics().timers_past_horizon)

    def never_shown(self) -> list[str]:
        """Return the running nodes that an invariant asked for, but that have no state to show."""
        return list(self.diagnostics().unobserved_nodes)

    def out_of_reach(self) -> list[str]:
        """Describe each port that another node dialled although it is bound to loopback."""
        return list(self.diagnostics().loopback_only_listeners)

    def last_words(self) -> dict[str, str]:
        """Return the last log line of each node that may explain unanswered requests."""
        return dict(self.diagnostics().last_log_lines)

    def replies(self) -> list[Reply]:
        """Return the responses of programs that read operations from their standard input."""
        return list(self.diagnostics().replies)
