# Adapts the tests of 0.11.0 and older releases to today's private names. It changes no assertion.
# `check released-tests` applies it to the tests of brama-client.

s/\bBlame\b/FailureKind/g
s/\bDecider\.Ask\b/Decide.Caller/g
s/\bFactSearch\b/Chains/g
s/\bJudge\b/Classifier/g
s/\bReasons\./Reason./g
