defmodule Brama.Loud do
  @moduledoc false
  # An exception whose message is the result of a function.
  defexception [:message_of]

  @impl true
  def message(%{message_of: function}), do: function.()
end
