"""Writing targets: `actors`, `services`, `programs` and `processes` make one; decorators add functions to it.

What every kind of target may be given by keyword is here, with what is refused at the definition: the fields
of a `Profile` and of a `Target` that a plain value says.  Whatever needs a function is declared with a
decorator instead (`builder.py`).

So are the properties that plain functions become: of a state, of two states of a node, of quiescence, of a
history.  They differ only in when the function is asked and in what it is given; what it answers (None while
the property holds, or a text that says what is wrong) and the sentence that it stands for (its docstring)
are the same for all.

An *obligation* is what no run may leave undone for ever, neither by ending nor by going round.  A run that
is back in a state in which it was can go round for ever, so "it never finishes" is seen in a finite
run.  Only a fair loop counts: one in which nothing stays possible in every state and never happens (weak
fairness, Lamport, TSE 1977; see `Moment`).  Not here: finding such loops among all states
(`demi/dpor/properties.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
