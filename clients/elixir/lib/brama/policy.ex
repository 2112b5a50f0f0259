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
  | `:policy` | | a map with further fields of the HTTP API's policy; needs a cluster |
  """

  alias Brama.Error

  @type t :: %{optional(atom()) => term()}

  @off 4_294_967_295
  @max_duration 30 * 86_400_000
  @durations [:initial_expiry, :max_expiry, :probe_timeout]
  @options [:max_attempts, :expiry, :expiry_strategy, :backoff_factor, :policy | @durations]
  @built_in %{
    max_attempts: 5,
    expiry: 60_000,
    expiry_strategy: :fixed,
    backoff_factor: 2.0,
    probe_timeout: 30_000
  }

  @doc false
  @spec parse(Enumerable.t(), [atom()]) :: {:ok, t()} | {:error, Error.t()}
  def parse(opts, further_durations \\ []) do
    # As in every keyword list, the first of two equal keys counts.
    given = opts |> Enum.reverse() |> Map.new(&normalize/1)
    policy = Map.take(given, further_durations ++ @options)

    Enum.find_value(policy, {:ok, policy}, fn {key, value} ->
      {valid?, expected} = check(key, value)

      if not valid?,
        do: {:error, Error.invalid("#{key} must be #{expected}, got #{inspect(value)}")}
    end)
  end

  defp normalize({:expiry, never}) when never in [nil, :infinity], do: {:expiry, :never}
  defp normalize({:max_attempts, :infinity}), do: {:max_attempts, nil}
  defp normalize(option), do: option

  defp check(:max_attempts, n), do: {n == nil or n in 1..@off, "a positive integer or nil"}

  defp check(:expiry, ms),
    do: {ms == :never or ms in 1..@max_duration, "1 ms to 30 days or :never"}

  defp check(:expiry_strategy, s), do: {s in [:fixed, :progressive], ":fixed or :progressive"}
  defp check(:backoff_factor, f), do: {is_number(f) and f >= 1 and f <= 100, "1 to 100"}
  defp check(:policy, fields), do: {is_map(fields) and json?(fields), "a map of JSON values"}
  defp check(:inactive_threshold, ms), do: {is_integer(ms) and ms > 0, "a positive integer"}
  defp check(_duration, ms), do: {ms in 1..@max_duration, "1 ms to 30 days"}

  defp json?(map) when is_map(map) and not is_struct(map),
    do: Enum.all?(map, fn {key, value} -> not is_map(key) and json?(key) and json?(value) end)

  defp json?(text) when is_binary(text), do: String.valid?(text)
  defp json?(value), do: is_number(value) or is_atom(value)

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
