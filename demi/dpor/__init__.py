"""Systematic exploration: one execution per equivalence class of deliveries, and what was covered.

A route through the code, with the names of the papers on the left:

    transition, event        `Event` in `demi/core/events.py`; a delivery runs its whole handler
    process                  `Relation.process`: a channel (fifo, causal), an inbox (mailbox), a message
                             (bag), a timer, an external
    (in)dependence           `Relation.dependent`, over the footprints that steps leave    dependence.py
    happens-before, ->       `Execution.past`: one Python int per event, whose bit i is the i-th event
    race, reversible         `Execution.append`; `Space.disabled_events`, `Space.over_budget` for
                             races that leave no trace                                     state_stack.py
    notdep(e, E)             `Execution.not_after`
    initials I(v)            `Execution.initials`
    weak initials WI(v)      `Sequence.weak_initial`                                           optimal.py
    sleep, backtrack, done   `SearchFrame.asleep` (sleep + done), `SearchFrame.planned`    depth_first.py
    wakeup tree, insert      `WakeupBranch`, `insert`                                          optimal.py
    Mazurkiewicz trace       `Execution.class_id`

    file               what                                       after
    algorithms.py      every interleaving (the ground truth)      -
                       classic: persistent sets, repaired         Flanagan, Godefroid, POPL 2005
                       source sets                                Abdulla, Aronis, Jonsson, Sagonas, POPL 2014
                       delay bounding                             Emmi, Qadeer, Rakamaric, POPL 2011
                       every state once, breadth first            -
    optimal.py         wakeup trees                               the same as source sets
    depth_first.py     the walk, its nodes and sleep sets         Godefroid, LNCS 1032, 1996
    tally.py           counts, limits, how much is left           Kilby et al., AAAI 2006
    state_stack.py     a world, forward and back                  -
    state_identity.py  what identifies a state                    -
    parallel.py        subtrees over processes                    -
    resume.py          what an exploration says, and what is left of it, as JSON
    explore.py         the front; read it first                   -

Happens-before and races are those of section 3 of the paper of 2014.  Counts are of maximal executions under
a named network model and relation.  What distinguishes a system under test from the papers' programs: steps
that *disable* others for good (a crash, a cancelled timer, a drop, a used-up budget), so that a race may
leave no second event in the trace.

`Bounds` say how far exploration goes, as independent coordinates (Coons, Musuvathi, McKinley, Bounded
Partial-Order Reduction, OOPSLA 2013).  A bound is harmless to the reduction when being over it depends on an
event's causal past only.  A bound on a total (crashes, drops, timers) is a shared budget, so its events are
made dependent on each other.  A bound on the length of a run is not such a property at all, so when it cuts a
run every alternative on the way there is explored (sleep sets alone keep exactly one run per class of each
length).  Hence no class within the bounds is lost.  A bound on delays is about schedules and not about
classes: see `algorithms.py`.
"""
