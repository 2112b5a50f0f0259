defmodule Brama.Policy do
  @moduledoc """
  The options that decide when a circuit opens, and for how long.

  | option | default | values |
  | --- | --- | --- |
  | `:max_attempts` | 5 | consecutive failures that open the circuit; `nil` is off |
  | `:expiry` | 60,000 | how long it stays open: 1 ms to 30 days, or `:never` |
  | `:expiry_strategy` | `:fixed` | with `:progressive`, each opening in a row is longer |
  | `:initial_expiry` | `expiry` | the first of these openings |
  | `:max_expiry` | 10 x `expiry` | the longest one |
  | `:backoff_factor` | 2.0 | the factor between them: 1 to 100 |
  | `:probe_timeout` | 30,000 | when a probe without an outcome is given up |
  | `:adaptive` | `false` | sheds load by the results of the whole fleet, instead of opening for all; needs a cluster |
  | `:policy` | | a map with further fields of the HTTP API's policy; all but `classes` need a cluster |

  If the program states its `service`, its newest VM also sets these options for a circuit that
  exists, unless another service uses that. `:follow_deployment` decides this explicitly.

  An unknown option, or an unknown field in `:policy`, causes a warning.
  """

  alias Brama.{Error, Log}
  alias Brama.Base.Settings

  @type t :: %{optional(atom()) => term()}

  @off 4_294_967_295
  @max_duration 30 * 86_400_000
  # The longest opening of an adaptive circuit that decides alone.
  @adaptive_pause 3_000
  @durations [:initial_expiry, :max_expiry, :probe_timeout]
  @options [
    :max_attempts,
    :expiry,
    :expiry_strategy,
    :backoff_factor,
    :adaptive,
    :policy | @durations
  ]
  @shares ~w(failure_rate_threshold slow_call_rate_threshold ramp_min expiry_jitter)
  @fields ~w(max_attempts expiry expiry_strategy initial_expiry_ms max_expiry_ms backoff_factor
             half_open_max_probes half_open_successes probe_timeout_ms window minimum_calls
             failure_count_threshold slow_call_duration_ms slow_as_failure min_reporters classes
             half_open_failures half_open_timeout_ms half_open_timeout_to ramp_duration_ms
             honor_retry_after adaptive window_per_client) ++ @shares
  # What else functions take beside a policy.
  @others ~w(identifier scope metadata error_handler fallback timeout drop_limit reason classify
             stream_timeout follow_deployment cleanup_interval inactive_threshold)a
  @built_in %{
    adaptive: false,
    max_attempts: 5,
    expiry: 60_000,
    expiry_strategy: :fixed,
    backoff_factor: 2.0,
    probe_timeout: 30_000
  }

  @doc false
  @spec parse(Enumerable.t(), [atom()]) :: {:ok, t()} | {:error, Error.t()}
  def parse(opts, further \\ []) do
    # As in every keyword list, the first of two equal keys counts.
    given = opts |> Enum.reverse() |> Map.new(&normalize/1)
    policy = Map.take(given, further ++ @options)

    Enum.find_value(policy, {:ok, policy}, fn {key, value} ->
      {valid?, expected} = check_value(key, value)

      if not valid?,
        do: {:error, Error.invalid("#{key} must be #{expected}, got #{inspect(value)}")}
    end)
  end

  @doc false
  @spec given?(Enumerable.t()) :: boolean()
  def given?(opts), do: Enum.any?(opts, fn {key, _} -> key in @options end)

  defp normalize({:expiry, never}) when never in [nil, :infinity], do: {:expiry, :never}
  defp normalize({:max_attempts, :infinity}), do: {:max_attempts, nil}
  defp normalize(option), do: option

  defp check_value(:max_attempts, n), do: {n == nil or n in 1..@off, "a positive integer or nil"}

  defp check_value(:expiry, ms),
    do: {ms == :never or ms in 1..@max_duration, "1 ms to 30 days or :never"}

  defp check_value(:expiry_strategy, s),
    do: {s in [:fixed, :progressive], ":fixed or :progressive"}

  defp check_value(:backoff_factor, f), do: {is_number(f) and f >= 1 and f <= 100, "1 to 100"}

  defp check_value(key, flag) when key in [:adaptive, :follow_deployment],
    do: {is_boolean(flag), "true or false"}

  defp check_value(:policy, fields),
    do: {is_map(fields) and json?(fields), "a map of JSON values"}

  defp check_value(:inactive_threshold, ms), do: {is_integer(ms) and ms > 0, "a positive integer"}
  defp check_value(_duration, ms), do: {ms in 1..@max_duration, "1 ms to 30 days"}

  defp json?(map) when is_map(map) and not is_struct(map),
    do: Enum.all?(map, fn {key, value} -> not is_map(key) and json?(key) and json?(value) end)

  defp json?(text) when is_binary(text), do: String.valid?(text)
  defp json?(value), do: is_number(value) or is_atom(value)

  # The fields of the HTTP API's policy.
  @doc false
  @spec fields() :: [String.t()]
  def fields, do: @fields

  # Brama 1.1.0 from Hex ignores unknown options, and its examples have some. So they are no
  # error. Without a cluster, this function refuses the commonest values that a cluster refuses.
  @doc false
  @spec check(Enumerable.t(), t()) :: :ok | {:error, Error.t()}
  def check(opts, policy) do
    wire = to_wire(Map.take(policy, @options))

    for {key, _} <- opts,
        key not in (@options ++ @others),
        do: Log.warning("the unknown option #{Brama.Base.Text.of(key)} is ignored")

    for name <- Map.keys(wire) -- @fields, do: Log.warning("policy has no field #{name}")
    problem = Settings.get().standalone && out_of_range(wire)
    if problem, do: {:error, Error.invalid(problem)}, else: :ok
  end

  defp out_of_range(wire) do
    {first, longest} = {wire["initial_expiry_ms"], wire["max_expiry_ms"]}

    cond do
      name = Enum.find(@shares, &(wire[&1] != nil and not share?(wire[&1]))) ->
        "#{name} must be a share from 0 to 1, got #{inspect(wire[name])}"

      first && longest && first > longest ->
        "initial_expiry must not be above max_expiry"

      true ->
        nil
    end
  end

  defp share?(value), do: is_number(value) and value >= 0 and value <= 1

  @doc false
  @spec warn_if_ignored(t()) :: :ok
  def warn_if_ignored(policy) do
    if Settings.get().standalone do
      for {name, _} <- to_wire(Map.take(policy, [:adaptive, :policy])),
          name != "classes",
          do: Log.warning_once("the option #{name} needs a cluster, so this VM ignores it")
    end

    :ok
  end

  # Adds the options that need a cluster to the effective `rules` of the offline breaker, for a
  # circuit of which the cluster has sent no policy. A number is smaller than `nil` and `:never`.
  @doc false
  @spec offline(map(), t()) :: map()
  def offline(rules, policy) do
    wire = to_wire(policy)
    count = if wire["failure_count_threshold"] in 1..@off, do: wire["failure_count_threshold"]
    rules = Map.merge(%{rules | max_attempts: min(rules.max_attempts, count)}, rate(wire, rules))

    first =
      if rules.expiry_strategy == :fixed,
        do: rules.expiry,
        else: min(rules.initial_expiry, rules.max_expiry)

    if wire["adaptive"] == true,
      do: %{rules | expiry_strategy: :fixed, expiry: min(first, @adaptive_pause)},
      else: rules
  end

  defp rate(wire, defaults) do
    window = field(wire["window"], :ms)
    rate = wire["failure_rate_threshold"]

    if share?(rate) and rate > 0 do
      %{
        rate: rate,
        min_calls: Enum.find([wire["minimum_calls"], defaults[:min_calls]], 20, &(&1 in 1..@off)),
        window: Enum.find([window, defaults[:window]], 10_000, &(&1 in 1..@max_duration))
      }
    else
      %{}
    end
  end

  # The rules of classes as a view has them, for a circuit of which the cluster has sent no policy.
  @doc false
  @spec classes(t()) :: map()
  def classes(policy) do
    rules = policy[:policy] |> field(:classes) |> field(:rules)

    for {class, rule} <- if(is_map(rules), do: rules, else: []), into: %{} do
      limit = field(rule, :max_attempts)
      {to_string(class), %{"ignored" => field(rule, :ignored) == true, "hold_after" => limit}}
    end
  end

  defp field(map, key), do: if(is_map(map), do: map[key] || map[Atom.to_string(key)])

  @doc false
  @spec effective(t()) :: t()
  def effective(policy) do
    policy = Map.merge(@built_in, Map.delete(policy, :policy))
    longest = if policy.expiry == :never, do: :never, else: min(10 * policy.expiry, @max_duration)
    Map.merge(%{initial_expiry: policy.expiry, max_expiry: longest}, policy)
  end

  @doc false
  @spec to_wire(t()) :: map()
  def to_wire(policy) do
    {further, policy} = Map.pop(policy, :policy, %{})

    Enum.into(policy, Map.new(further, fn {key, value} -> {to_string(key), value} end), fn
      {:max_attempts, nil} -> {"max_attempts", @off}
      {:expiry, :never} -> {"expiry", %{never: true}}
      {:expiry, ms} -> {"expiry", %{ms: ms}}
      {key, ms} when key in @durations -> {"#{key}_ms", ms}
      {key, value} -> {to_string(key), value}
    end)
  end

  @doc false
  @spec from_wire(map()) :: t()
  def from_wire(wire) do
    Enum.into(
      @durations,
      %{
        adaptive: wire["adaptive"] == true,
        max_attempts: if(wire["max_attempts"] != @off, do: wire["max_attempts"]),
        expiry: wire["expiry"]["ms"] || :never,
        expiry_strategy:
          if(wire["expiry_strategy"] == "progressive", do: :progressive, else: :fixed),
        backoff_factor: wire["backoff_factor"]
      },
      &{&1, wire["#{&1}_ms"] || :never}
    )
  end
end
