"""Wears out at once after its second restart, and after a single one only by many steps."""

import time

with open("starts", "a") as starts:
    restarts = starts.tell()
    starts.write("x")
while not restarts:
    time.sleep(0.5)
if restarts == 1:
    time.sleep(2)
    for step in range(400):
        time.sleep(0.002)
        print("grinds", step, flush=True)
print("worn out", flush=True)
time.sleep(1000)
