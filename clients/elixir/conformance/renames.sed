# Gives the private names in the tests of releases up to 0.11.0 their current form. For `sed -E`.
# The registered names of processes, such as Brama.Cluster.Reporter, have not changed.

# Modules
s/\bBrama\.(Clock|Settings|Text)\b/Brama.Base.\1/g
s/\bBrama\.(Facts|Reason)\b/Brama.Outcome.\1/g
s/\bBrama\.Lender\b/Brama.Admission.SlotOwner/g
s/\bBrama\.Circuit\.Admission\b/Brama.Admission.Siblings/g
s/\bBrama\.Circuit\./Brama.Admission./g
s/\bAgenda\b/WorkQueue/g
s/\bOutbox\b/Outcomes/g
s/\bBrama\.Cluster\.Socket\b/Brama.Transport.Connection/g
s/\bBrama\.Cluster\.([a-z])/Brama.Session.Cluster.\1/g
s/(_child\(Brama\.Supervisor, Brama)\.Callers/\1.API.CallerMonitor/
/alias Brama\.\{/ {
  s/([{ ])(Clock|Settings|Text)\b/\1Base.\2/g
  s/([{ ])(Facts|Failure|Reason)\b/\1Outcome.\2/g
}

# Functions that have moved to another module
s/Brama\.Session\.Cluster\.put\(stalls:/:ets.insert(Brama.Base.Stalls, stalls:/
s/Brama\.Session\.Cluster\.put\(patience:/Brama.Transport.Nodes.put(extra_wait:/
s/Brama\.Session\.Cluster\.random_id\(/Brama.Base.Wire.random_id(/
s/Brama\.Session\.Cluster\.request\(/Brama.Transport.Requests.request(/
s/\bOutcome\.timed\(/Brama.Admission.Load.timed(/
s/\bOutcome\.new\(/Brama.Outcome.Classifier.of_verdict(/g

# Functions and fields
s/\bSiblings\.patient\?/Siblings.wait?/
s/\bOutcomes\.outcomes\(/Outcomes.count(/
s/\.reports\.outbox\b/.reports.outcomes/
s/Permit\{place:/Permit{slot:/
