defmodule Brama.SdkDriver do
  @moduledoc false
  # The driver for tests/integrations/sdks, whose README has the requests. The checks use no package of Hex, so
  # the library is the `:httpc` of the pinned OTP.
  #
  # `httpc-handler` has the handler for responses. The others return `{:error, response}` for each
  # status from 400, as a program's own module for an API does. A stream yields its events as
  # gRPC does: `{:ok, event}`, or `{:error, event}`.

  @apis %{
    "httpc" => "plain",
    "httpc-handler" => "plain",
    "httpc-dynamodb" => "dynamodb",
    "httpc-google" => "google",
    "httpc-openai" => "openai",
    "httpc-stripe" => "stripe"
  }

  @spec main() :: no_return()
  def main do
    {:ok, _} = Application.ensure_all_started(:elixir)
    handler = [config: [type: :standard_error]]
    Application.put_env(:logger, :default_handler, handler, persistent: true)
    {:ok, _} = Application.ensure_all_started([:inets, :brama])
    Enum.each(IO.stream(), &(&1 |> JSON.decode!() |> answer() |> JSON.encode!() |> IO.puts()))
    System.halt()
  end

  defp answer(%{"op" => "libraries"}), do: %{apis: @apis, streams: ["httpc-openai"]}

  defp answer(%{"op" => "register", "circuit" => circuit}) do
    {:ok, _} = Brama.register(circuit, adaptive: true)
    %{}
  end

  defp answer(%{"op" => "flush"}) do
    :ok = Brama.flush(30_000)
    %{}
  end

  defp answer(%{"op" => "call", "url" => "http://127.0.0.1:" <> _} = request) do
    case call(request, fallback: fn _status -> :rejected end) do
      {:ok, _response} -> %{result: :ok}
      {:error, error} -> %{result: :error, text: inspect(error)}
      :rejected -> %{result: :rejected}
    end
  end

  defp answer(request), do: %{error: "refused: #{inspect(request)}"}

  defp call(%{"stream" => true} = request, opts) do
    with {:ok, events} <- Brama.stream(request["circuit"], fn -> events(request) end, opts),
         do: Enum.find(events, {:ok, nil}, &match?({:error, _}, &1))
  end

  defp call(%{"library" => "httpc-handler"} = request, opts) do
    opts = [error_handler: &Brama.HTTP.error_handler/1] ++ opts
    check(Brama.call(request["circuit"], fn -> get(request) end, opts))
  end

  defp call(request, opts),
    do: Brama.call(request["circuit"], fn -> check(get(request)) end, opts)

  defp get(%{"url" => url, "timeout_ms" => timeout}),
    do: :httpc.request(:get, {url, []}, [timeout: timeout, autoretry: 0, ssl: []], [])

  defp events(request) do
    with {:ok, {_, _, body}} <- check(get(request)) do
      events =
        for "data: {" <> json <- String.split("#{body}", "\n"), do: JSON.decode!("{" <> json)

      {:ok, Stream.map(events, &{if(&1["error"], do: :error, else: :ok), &1})}
    end
  end

  defp check({:ok, {{_, status, _}, _, _} = response}) when status >= 400, do: {:error, response}
  defp check(result), do: result
end
