defmodule Brama.OpenTelemetry do
  @moduledoc """
  Gives the outcomes of guarded calls to OpenTelemetry. Call `setup/0` when your application starts.

  Add the package `opentelemetry_api` to your dependencies. For metrics, also add
  `opentelemetry_api_experimental` 0.6 or later.
  """

  alias Brama.Base.{Name, Telemetry}

  @compile {:no_warn_undefined,
            [:opentelemetry, :opentelemetry_experimental, :otel_counter, :otel_ctx] ++
              [:otel_histogram, :otel_meter, :otel_span, :otel_tracer]}

  @buckets [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300]

  @doc """
  Marks the current span at each guarded call, and records metrics if their API is installed.
  Start the SDK first. Raises `Brama.Error` if `opentelemetry_api` is missing.
  """
  @spec setup() :: :ok
  def setup do
    if not Code.ensure_loaded?(:otel_span),
      do: raise(Brama.Error.invalid("add :opentelemetry_api to the dependencies in mix.exs"))

    metrics? = Code.ensure_loaded?(:otel_counter) and function_exported?(:otel_counter, :add, 5)
    meter = if metrics?, do: create_meter()
    Telemetry.trace(&:otel_tracer.current_span_ctx/0, &record(&1, &2, meter))
  end

  defp create_meter do
    scope = :opentelemetry.instrumentation_scope("brama", :undefined, :undefined)
    meter = :opentelemetry_experimental.get_meter(scope)
    duration = %{unit: :s, advisory_params: %{explicit_bucket_boundaries: @buckets}}
    :otel_meter.create_counter(meter, :"brama.calls", %{})
    :otel_meter.create_histogram(meter, :"brama.call.duration", duration)
    :otel_meter.create_observable_gauge(meter, :"brama.online", &online/1, [], %{})
    meter
  end

  defp online(_arguments) do
    [{if(Brama.health().connected, do: 1, else: 0), %{}}]
  rescue
    # The SDK can collect once more after this application has stopped.
    ArgumentError -> []
  end

  defp record({[:brama, :call, :stop], %{duration: duration}, call}, span, meter) do
    {scope, circuit} = Name.new(call.connection, scope: call.scope)
    cause = call[:shedding_cause] || call[:cause]
    marks = %{"brama.circuit": circuit, "brama.outcome": Atom.to_string(call.outcome)}
    marks = if cause, do: Map.put(marks, :"brama.rejection.cause", "#{cause}"), else: marks
    attributes = if scope, do: Map.put(marks, :"brama.scope", scope), else: marks

    if cause do
      :otel_span.set_attributes(span, Map.put(marks, :"brama.rejection.circuit", circuit))
      :otel_span.add_event(span, "brama.rejected", attributes)
    else
      :otel_span.set_attributes(span, marks)
    end

    if meter do
      context = :otel_ctx.get_current()
      seconds = System.convert_time_unit(duration, :native, :microsecond) / 1_000_000
      :otel_counter.add(context, meter, :"brama.calls", 1, attributes)

      if !cause,
        do: :otel_histogram.record(context, meter, :"brama.call.duration", seconds, attributes)
    end
  end

  defp record(_event, _span, _meter), do: :ok
end
