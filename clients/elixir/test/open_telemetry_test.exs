defmodule Brama.OpenTelemetryTest do
  # The packages of OpenTelemetry are only on Hex, and the checks do not use Hex. So these tests
  # define functions with the names of its API, which send their arguments to the test.
  use ExUnit.Case

  import Brama.TestNode

  @tracing [otel_span: [set_attributes: 2, add_event: 3]]
  @metrics [
    opentelemetry: [instrumentation_scope: 3],
    opentelemetry_experimental: [get_meter: 1],
    otel_ctx: [get_current: 0],
    otel_meter: [create_counter: 3, create_histogram: 3, create_observable_gauge: 5],
    otel_counter: [add: 5],
    otel_histogram: [record: 5]
  ]

  setup do
    {:ok, _} = restart_client(:standalone)
    Process.register(self(), __MODULE__)
    Process.put(:span, :request)
    before = :persistent_term.get(Brama.Base.Telemetry)
    on_exit(fn -> :persistent_term.put(Brama.Base.Telemetry, before) end)
  end

  test "without the API, the error names the package" do
    assert_raise Brama.Error, ~r/opentelemetry_api/, &Brama.OpenTelemetry.setup/0
  end

  test "a rejection stays on the span when a fallback calls a second circuit" do
    set_up(@tracing)
    forward_telemetry([[:brama, :call, :stop]])
    Brama.register("first")
    Brama.open_circuit!("first")
    Brama.call("first", &flunk/0, fallback: fn _ -> Brama.call("second", fn -> :ok end) end)

    rejected = %{
      "brama.circuit": "first",
      "brama.outcome": "rejected",
      "brama.rejection.cause": "open"
    }

    assert_received {:add_event, [:request, "brama.rejected", ^rejected]}
    assert_received {:set_attributes, [:request, first]}
    assert first == Map.put(rejected, :"brama.rejection.circuit", "first")
    assert_received {:set_attributes, [:request, second]}
    assert second == %{"brama.circuit": "second", "brama.outcome": "success"}
    assert_received {[:brama, :call, :stop], _, %{outcome: :rejected, cause: :open}}
  end

  test "a stream marks the span of its admission" do
    set_up(@tracing)
    stream = Brama.stream("chat", fn -> 1..2 end)
    Process.put(:span, :reader)
    Stream.run(stream)
    assert_received {:set_attributes, [:request, %{"brama.outcome": "success"}]}
    refute_received {:set_attributes, _}
  end

  test "all calls are counted, but a rejection has no duration and prefers its shedding cause" do
    set_up(@tracing ++ @metrics)
    Brama.call(:pay, fn -> :ok end, scope: "eu")
    attributes = %{"brama.circuit": "pay", "brama.scope": "eu", "brama.outcome": "success"}
    assert_received {:add, [_, _, :"brama.calls", 1, ^attributes]}
    assert_received {:record, [_, _, :"brama.call.duration", _seconds, ^attributes]}

    status = %{identifier: "pay", scope: nil, cause: :shedding, shedding_cause: :quota}
    Brama.Base.Telemetry.execute([Brama.Admission.Events.rejection(status)])
    assert_received {:add, [_, _, :"brama.calls", 1, %{"brama.rejection.cause": "quota"}]}
    refute_received {:record, _}

    assert_received {:create_observable_gauge, [_, :"brama.online", online, arguments, _]}
    assert online.(arguments) == [{0, %{}}]
    Application.stop(:brama)
    assert online.(arguments) == []
  end

  defp set_up(api) do
    define(:otel_tracer, quote(do: def(current_span_ctx, do: Process.get(:span))))

    for {module, functions} <- api,
        do: define(module, for({name, arity} <- functions, do: forward(name, arity)))

    assert Brama.OpenTelemetry.setup() == :ok
  end

  defp forward(name, arity) do
    arguments = Macro.generate_arguments(arity, __MODULE__)

    quote do
      def unquote(name)(unquote_splicing(arguments)),
        do: send(unquote(__MODULE__), {unquote(name), unquote(arguments)})
    end
  end

  defp define(module, code) do
    Module.create(module, code, Macro.Env.location(__ENV__))
    on_exit(fn -> :code.delete(module) and :code.purge(module) end)
  end
end
