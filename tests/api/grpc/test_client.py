"""A client that knows nothing of Brama but its .proto files.

What a user of any language does: generate, register, report failures, ask, subscribe; and ask the server itself what it serves.
"""

import unittest
from contextlib import ExitStack

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from brama.v1 import circuits_pb2, circuits_pb2_grpc, events_pb2, events_pb2_grpc, types_pb2
from conformance.cluster import Cluster
from conformance.expect import PATIENCE


def setUpModule():
    global addresses
    owner = ExitStack()
    unittest.addModuleCleanup(owner.close)
    addresses = Cluster(owner).environment["BRAMA_ENDPOINTS"].split(",")


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.channels = [grpc.insecure_channel(address) for address in addresses]
        self.circuits = [circuits_pb2_grpc.CircuitsStub(channel) for channel in self.channels]
        self.name = types_pb2.CircuitName(scope="python", identifier=self.id())

    def tearDown(self):
        for channel in self.channels:
            channel.close()

    def register(self, max_attempts=2):
        policy = types_pb2.Policy(max_attempts=max_attempts, expiry=types_pb2.Expiry(ms=60_000))
        request = circuits_pb2.RegisterRequest(name=self.name, policy=policy)
        return self.circuits[0].Register(request, timeout=PATIENCE)

    def report_failure(self, node, reason="refused"):
        request = circuits_pb2.FailureRequest(name=self.name, reason=reason)
        return self.circuits[node].Failure(request, timeout=PATIENCE)

    def test_failures_through_two_nodes_open_the_circuit_for_the_third(self):
        registered = self.register(max_attempts=2)
        self.assertTrue(registered.created)
        self.assertEqual(registered.circuit.state, types_pb2.STATE_CLOSED)

        first = self.report_failure(node=0)
        self.assertEqual((first.state, first.failure_count), (types_pb2.STATE_CLOSED, 1))
        second = self.report_failure(node=1, reason="no route to host")
        self.assertEqual((second.state, second.failure_count), (types_pb2.STATE_OPEN, 2))

        status = self.circuits[2].Status(circuits_pb2.StatusRequest(name=self.name), timeout=PATIENCE)
        self.assertEqual(status.circuit.name, self.name)
        self.assertEqual(status.circuit.state, types_pb2.STATE_OPEN)
        self.assertEqual(status.circuit.totals.failures, 2)
        self.assertEqual(status.circuit.last_reason, "no route to host")
        self.assertEqual(status.circuit.policy.max_attempts, 2)
        opened = status.circuit.opened_at.ToMilliseconds()
        self.assertEqual(status.circuit.expires_at.ToMilliseconds() - opened, 60_000)

    def test_a_subscriber_of_any_node_gets_the_events_in_order_and_resumes_elsewhere(self):
        self.register(max_attempts=1)
        self.report_failure(node=0)
        events, cursor = self.subscribe(node=2, count=2, oldest=True)
        kinds = [event.type for event in events]
        self.assertEqual(kinds, [events_pb2.EVENT_TYPE_REGISTRATION, events_pb2.EVENT_TYPE_FAILURE])
        [opened], _ = self.subscribe(node=1, count=1, after=cursor)
        self.assertEqual(opened.type, events_pb2.EVENT_TYPE_CIRCUIT_OPENED)

    def test_a_failure_rate_opens_the_circuit_and_the_event_names_the_rule(self):
        policy = types_pb2.Policy(
            max_attempts=2**32 - 1,
            failure_rate_threshold=0.5,
            window=types_pb2.Window(calls=100),
            minimum_calls=4,
        )
        request = circuits_pb2.RegisterRequest(name=self.name, policy=policy, actor="python")
        self.circuits[0].Register(request, timeout=PATIENCE)
        outcomes = [circuits_pb2.OUTCOME_SUCCESS] * 2 + [circuits_pb2.OUTCOME_FAILURE] * 2
        item = circuits_pb2.ReportItem(name=self.name, outcomes=outcomes, classes={"timeout": 2})
        report = self.circuits[1].Report(circuits_pb2.ReportRequest(items=[item]), timeout=PATIENCE)
        self.assertEqual(report.items[0].state, types_pb2.STATE_OPEN)

        events, _ = self.subscribe(node=2, count=4, oldest=True)
        registered, opened = events[0], events[-1]
        self.assertEqual(registered.actor, "python")
        self.assertEqual(opened.rule.kind, events_pb2.RULE_KIND_FAILURE_RATE)
        self.assertEqual((opened.rule.figure, opened.rule.calls), (0.5, 4))
        status = self.circuits[0].Status(circuits_pb2.StatusRequest(name=self.name), timeout=PATIENCE)
        self.assertEqual(dict(status.circuit.last_classes), {"timeout": 2})

    def subscribe(self, node, count, **position):
        """The next events of this test's circuit, and the cursor after them."""
        request = events_pb2.SubscribeRequest(names=[self.name], **position)
        stream = events_pb2_grpc.EventsStub(self.channels[node]).Subscribe(request, timeout=PATIENCE)
        events, revision = [], 0
        for response in stream:
            if response.WhichOneof("message") != "event":
                continue
            self.assertGreater(response.event.revision, revision)
            self.assertEqual(response.event.name, self.name)
            revision = response.event.revision
            events.append(response.event)
            if len(events) == count:
                stream.cancel()
                return events, response.cursor
        self.fail("the stream ended")

    def test_an_unknown_circuit_is_not_found(self):
        with self.assertRaises(grpc.RpcError) as raised:
            self.circuits[0].Status(circuits_pb2.StatusRequest(name=self.name), timeout=PATIENCE)
        self.assertEqual(raised.exception.code(), grpc.StatusCode.NOT_FOUND)

    def test_reflection_lists_the_services_and_describes_them(self):
        for channel in self.channels:
            database = ProtoReflectionDescriptorDatabase(channel)
            services = set(database.get_services())
            for expected in ["brama.v1.Circuits", "brama.v1.Events", "brama.v1.Cluster", "grpc.health.v1.Health"]:
                self.assertIn(expected, services)
            self.assertFalse([service for service in services if "internal" in service], "peers are no clients")
            described = DescriptorPool(database).FindServiceByName("brama.v1.Circuits")
            generated = circuits_pb2.DESCRIPTOR.services_by_name["Circuits"]
            self.assertEqual(
                [method.name for method in described.methods], [method.name for method in generated.methods]
            )


if __name__ == "__main__":
    unittest.main(verbosity=2)
