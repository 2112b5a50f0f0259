# Adapts the tests of 0.11.0 and older releases to today's private names. It changes no assertion.
# `check released-tests` applies it to the tests of brama-client.

s/\bBlame\b/FailureKind/g
s/\bDecider\.Ask\b/Decide.Caller/g
s/\bFactSearch\b/Chains/g
s/\bJudge\b/Classifier/g
s/\bReasons\./Reason./g
s/\bDecide\.Caller\b/Caller/g
s/\bFailureKind\.MAX_CAUSES\b/Throwables.MAX_CAUSES/g
s/\bRejectionCause\./RejectionKind./g

# A client that is not started has taken the place of the context.
s/new (Context|Client)\(\s*new Settings\(([^;]*)\)\);/\2.assemble();/g
s/-> new Settings\(([^;]*)\)\);/-> \1.assemble());/g
s/=\s*new Settings\(([^;]*)\);/= \1.settings();/g
s/final Context context\b/final Client context/g
s/\.context\.clock\./.runtime.stalls./g
s/\.context\./.runtime./g
s/\bcontext\.(sessions|clusterId)\b/context.runtime.gateContext.\1/g
s/\bcontext\.maxShare\b/context.runtime.pace.maxShare/g
s/\(context, context\.nodes\./(context.runtime.network, context.runtime.network.nodes./g
s/new Gate\(context,/new Gate(context.runtime.gateContext,/g
s/new Guard\(gate,/new Guard(context, gate,/g
s/new Classifier\(context, options\)/new Handle(context.classifier(options.rules()), context)/g
s/new Classifier\(context, ([^;]*)\);/new Handle(context.classifier((\1).rules()), context);/g
s/final Classifier\b/final Handle/g
s/gate\.decider\.decide\(/Decide.decide(gate, /g
s/new Log\(new Threads\(\)\)/new Log(new Threads(), new ReasonRedactor())/g
s/settings\.credentials\./new Credentials(settings)./g
s/new Credentials\(([^;]*)\)\.tls\(\)/new Tls(\1.settings()).context()/g

# The private types have moved into the packages of their layers.
s/brama\.client\.Clock\./brama.client.internal.base.Clock./g
s/brama\.client\.View\./brama.client.internal.admission.view.View./g
s/^package brama\.client;/&\
import brama.client.internal.admission.*;\
import brama.client.internal.admission.items.*;\
import brama.client.internal.admission.rejection.*;\
import brama.client.internal.admission.view.*;\
import brama.client.internal.api.*;\
import brama.client.internal.base.*;\
import brama.client.internal.outcome.*;\
import brama.client.internal.session.*;\
import brama.client.internal.transport.*;/
/class OwnBreakerTest/ s/^package brama\.client;/package brama.client.internal.admission;/
/class PrivateKeysTest/ s/^package brama\.client;/package brama.client.internal.transport;/
