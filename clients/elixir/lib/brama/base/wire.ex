defmodule Brama.Base.Wire do
  @moduledoc false
  # The JSON of messages, and the ids in them: "Encoding" in docs/internals/protocol.md. A decoded
  # message is a map with strings as keys.

  @spec encode(map()) :: String.t()
  def encode(message), do: JSON.encode!(message)

  @doc "The message, or `nil` if the text is not a JSON object."
  @spec decode(binary()) :: map() | nil
  def decode(text) do
    case JSON.decode(text) do
      {:ok, %{} = json} -> json
      _ -> nil
    end
  end

  @doc "An id for an instance, a session or a permit, with 128 random bits."
  @spec random_id() :: String.t()
  def random_id, do: Base.encode16(:crypto.strong_rand_bytes(16), case: :lower)
end
