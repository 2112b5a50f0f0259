# The tests of 0.11.0 are inside package brama, and use private code that is now below internal/.
# `check released-tests` rewrites them with this script, and adds moves_test.go. No line here
# changes what a test expects.
s/\.gate\.client\b/.client/g
s/\.gate\.onView\(/.gate.OnView(/
s/\.gate\.setOfflineAt\(/.gate.SetOfflineAt(/
s/\.gate\.take\(/.gate.Take(/
s/(Admit: admit\w+, State: |= admitAll, )(State\w+)/\1viewState(\2)/
s/client\.call\(background, request\{(\S+), (\S+), nil, true\}/client.runtime.Call(background, request{Method: \1, Path: \2, Repeatable: true}/
s/\bendpoint\{("[^"]*"), ("[^"]*"), /endpoint{Host: \1, Address: \2, TLS: /
s/\bfailure\{reason: (.*), class: /failure{Reason: \1, Class: /
/described\(/s/\)\.class\b/).Class/
/described\(/s/\)\.reason\b/).Reason/

# These lines read or change a private field.
/^\t\tcircuit\.gate\.mu\.Lock\(\)$/,/streamed/c return client.Health().Connected
s/circuit\.gate\.load\.timeoutMs/timeoutMsOf(circuit)/
s/circuit\.gate\.update\(.*\.add\(rejected, (\w+)\) \}\)/addRejections(circuit, \1)/
s/circuit\.gate\.update\(.* at = circuit\.gate\.rateReportAt \}\)/at = ofGate[instant](circuit.gate, "rateReportAt")/
s/g\.update\(.* sent = g\.view\.offline \}\)/sent = ofGate[offlineRules](g, "view", "offline")/
s/circuit\.gate\.outcomes\.old\.lastFailure\.reason/ofGate[string](circuit.gate, "outcomes", "old", "lastFailure", "Reason")/

# moves_test.go has these helpers.
/^func (stall|described|reportedFacts)\(/,/^\}$/d
