defmodule Brama.HTTP do
  @moduledoc """
  Classifies HTTP responses that the default handler does not know by their types, such as the maps
  of your own wrapper.

      Brama.call("shop", fn -> Shop.get(path) end, error_handler: &Brama.HTTP.error_handler/1)
  """

  alias Brama.{Decorator, Outcome}
  alias Brama.Outcome.Response

  @doc """
  The verdict for any map with `headers` and a `status` or `status_code`, and for the tuples of
  `:httpc` and hackney. It suits the option `:error_handler` and `Brama.release/2`.

  A 429 and each status from 500 are failures, with the status as their class and with their
  `Retry-After`. For an adaptive circuit, so is a 403 with that header. Any other 4xx is
  `{:success, response: response}`, which a rule for its class makes a failure. Other responses are
  successes. Any other result has the verdict of `Brama.Decorator.default_error_handler/1`.
  """
  @spec error_handler(term()) :: Outcome.verdict()
  def error_handler(result) do
    Response.verdict(with({:ok, inner} <- result, do: inner)) ||
      Decorator.default_error_handler(result)
  end
end
