defmodule Brama.Base.CallOptions do
  @moduledoc false
  # The options that stay in this VM. A call's options precede those of its circuit and of the
  # client.

  alias Brama.Error

  @type t :: %{optional(:timeout | :stream_timeout | :drop_limit | :reason | :classify) => term()}

  @durations [:timeout, :stream_timeout, :drop_limit]
  @functions [:reason, :classify]
  # The longest time that `receive` can wait.
  @max_duration 4_294_967_295

  @spec names() :: [atom()]
  def names, do: @durations ++ @functions

  @doc "Puts the valid options over `defaults`."
  @spec merge(t(), keyword()) :: t()
  def merge(defaults, opts), do: List.foldr(opts, defaults, &put/2)

  @spec check(keyword()) :: :ok | {:error, Error.t()}
  def check(opts) do
    case Enum.find(Keyword.take(opts, names()), &(elem(&1, 1) != nil and put(&1, %{}) == %{})) do
      nil ->
        :ok

      {key, _} when key in @durations ->
        {:error, Error.invalid("#{key} must be milliseconds or :infinity")}

      {key, _} ->
        {:error, Error.invalid("#{key} must be a function of the error")}
    end
  end

  defp put({key, ms}, options) when key in @durations and ms in 1..@max_duration,
    do: Map.put(options, key, ms)

  defp put({key, :infinity}, options) when key in @durations, do: Map.put(options, key, nil)

  defp put({key, fun}, options) when key in @functions and is_function(fun, 1),
    do: Map.put(options, key, fun)

  defp put(_other, options), do: options
end
