defmodule Checkout do
  @moduledoc "A checkout service in Elixir. ../README.md describes it."

  use Brama.Decorator

  @spec charge() :: {:ok, :paid} | {:error, term()}
  @decorate circuit_breaker(identifier: "payments", fallback: fn _ -> {:error, :rejected} end)
  def charge do
    case :httpc.request(:get, {System.fetch_env!("PAYMENTS_URL"), []}, [timeout: 10_000], []) do
      {:ok, {{_, 200, _}, _, _}} -> {:ok, :paid}
      {:ok, {{_, status, _}, _, _}} -> {:error, "HTTP status #{status}"}
      {:error, reason} -> {:error, reason}
    end
  end

  @spec checkout() :: {pos_integer(), String.t()}
  def checkout do
    case charge() do
      {:ok, :paid} -> {200, "paid\n"}
      {:error, :rejected} -> {503, "rejected\n"}
      {:error, _} -> {502, "failed\n"}
    end
  end

  @doc "Serves each request in a process of its own."
  @spec accept(:gen_tcp.socket()) :: :ok
  def accept(listener) do
    {:ok, socket} = :gen_tcp.accept(listener)
    spawn(fn -> accept(listener) end)
    respond(socket)
  end

  defp respond(socket) do
    case :gen_tcp.recv(socket, 0, 10_000) do
      {:ok, :http_eoh} ->
        {status, text} = checkout()
        :gen_tcp.send(socket, "HTTP/1.0 #{status} \r\n\r\n#{text}")
        :gen_tcp.close(socket)

      {:ok, _line} ->
        respond(socket)

      {:error, _} ->
        :gen_tcp.close(socket)
    end
  end
end

Application.put_all_env(brama: [service: "checkout-elixir", unreachable_after: 30_000])
{:ok, _} = Application.ensure_all_started([:inets, :ssl, :brama])
{:ok, _} = Brama.register("payments", max_attempts: 3, follow_deployment: true)

port = String.to_integer(System.fetch_env!("PORT"))
options = [ip: {127, 0, 0, 1}, packet: :http, active: false, reuseaddr: true, backlog: 128]
{:ok, listener} = :gen_tcp.listen(port, options)
spawn(fn -> Checkout.accept(listener) end)
Process.sleep(:infinity)
