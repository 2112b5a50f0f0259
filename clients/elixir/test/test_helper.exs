# The package is only on Hex, and the checks do not use Hex. This has the function that Brama calls.
defmodule :telemetry do
  def execute(event, measurements, metadata) do
    if pid = Process.whereis(:telemetry_handler), do: send(pid, {event, measurements, metadata})
  end
end

for {"BRAMA_" <> rest = name, _} <- System.get_env(), rest != "BIN", do: System.delete_env(name)
{:ok, _} = Application.ensure_all_started(:logger)
ExUnit.start(capture_log: true, assert_receive_timeout: 30_000, timeout: 600_000)
Brama.TestNode.start()
