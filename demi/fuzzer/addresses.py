"""Explain why a system has not become ready, if its nodes call addresses at which nobody listens."""

from __future__ import annotations

from demi.core.errors import NotReadyError
from demi.core.world import RunDiagnostics


def find_address_mistake(run: RunDiagnostics, symptom: str) -> NotReadyError | None:
    """Return the error for the likeliest mistake. `symptom` says what the system has failed to do."""
    ports = run.listening_ports
    unheard = [call for call in run.refused_calls if call.port not in ports.get(call.node, ())]
    for caller, node, port in unheard:
        owners = [name for name, own in ports.items() if port in own]
        if caller == node and len(owners) == 1:
            return NotReadyError(
                f"the system was not ready: {caller} calls localhost:{port}, but it is {owners[0]} that"
                f" listens at port {port}",
                remedy=f"each node has its own address: write {{{owners[0]}}}:{port} in a command, or"
                " use the argument host in an operation",
            )
    for sentence in run.loopback_only_listeners:
        return NotReadyError(
            f"the system was not ready: {sentence}",
            remedy="let that server listen on 0.0.0.0, since each node has its own address",
        )
    # A server may open its port for clients only once it has reached its peers.
    for caller, node, port in sorted(unheard, key=lambda call: not ports.get(call.caller)):
        if ports.get(node) and not any(port in own for own in ports.values()):
            return NotReadyError(
                f"{caller} calls port {port} of {node}, which listens only at"
                f" {', '.join(map(str, ports[node]))}; {symptom}",
                remedy="correct that port; if the server opens it later, allow more time for the start",
            )
    return None
