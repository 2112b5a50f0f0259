# Lets the tests of releases up to 0.11.0 find the private code that has moved since.
# `check released-tests` applies this file. No rule may match a test of a later release.

s/context\.patience/context.extraWait/
s#gate\.admission\.admit\(#require("../src/gate/admission.js").admit(gate, #
s/clock\.stalled/clock.stalls.total/
