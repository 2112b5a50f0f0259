# Lets the tests of releases up to 0.11.0 find the private code that has moved since.
# `check released-tests` applies this file. No rule may match a test of a later release.

s#/src/(policy|settings|time|wire)\.js#/src/base/\1.js#
s#/src/(failure|reason)\.js#/src/outcome/\1.js#
s#/src/gate/#/src/admission/#
s#/src/view\.js#/src/admission/view.js#
s#/src/http\.js#/src/transport/http.js#
s#/src/cluster\.js#/src/session/cluster.js#

s#gate\.admission\.admit\(#require("../src/admission/decide.js").admit(gate, #
s#context\.patience#context.extraWait#
s#clock\.stalled#clock.stalls.total#
