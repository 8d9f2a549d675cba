"""Several flags of an AMQP method share one byte."""

import struct

import pytest

from demi.interpose.framing.amqp import Amqp
from demi.interpose.framing.recognize import decode_for_display


@pytest.mark.parametrize(("bits", "several", "requeue"), [(0b10, False, True), (0b01, True, False)])
def test_a_nack_shows_each_of_its_flags(bits, several, requeue):
    (frame,) = Amqp()().feed(struct.pack(">BHIHHQBB", 1, 1, 13, 60, 120, 7, bits, 0xCE))
    assert decode_for_display(frame.data) == {"number": 7, "several": several, "requeue": requeue}
