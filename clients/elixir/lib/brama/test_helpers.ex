defmodule Brama.TestHelpers do
  @moduledoc """
  Puts circuits into the state that a test needs.

  With a cluster, these functions change the circuits of the whole fleet, and `set_state/3` and
  `reset` need the role `operate`.
  """

  @doc "Sets the state of a registered circuit."
  @spec set_state(Brama.id(), Brama.Status.state(), keyword()) :: :ok | Brama.error()
  def set_state(identifier, state, opts \\ []) when state in [:closed, :open, :half_open] do
    opts = [reason: "Test setup"] ++ opts

    case state do
      :closed ->
        Brama.close_circuit!(identifier, opts)

      :open ->
        Brama.open_circuit!(identifier, opts)

      :half_open ->
        with :ok <- Brama.open_circuit!(identifier, [expiry: 1] ++ opts),
             do: await_expiry(identifier, opts)
    end
  end

  @doc "Reports `count` failures."
  @spec add_failures(Brama.id(), non_neg_integer(), keyword()) :: :ok | {:error, :not_found}
  def add_failures(identifier, count, opts \\ []) when is_integer(count) and count >= 0 do
    Stream.repeatedly(fn -> Brama.failure(identifier, [reason: "Test failure"] ++ opts) end)
    |> Stream.take(count)
    |> Enum.find(:ok, &(&1 != :ok))
  end

  @doc "The same as `add_failures/3`."
  @spec simulate_failures(Brama.id(), non_neg_integer(), keyword()) :: :ok | {:error, :not_found}
  defdelegate simulate_failures(identifier, count, opts \\ []), to: __MODULE__, as: :add_failures

  @doc "Reports a success."
  @spec simulate_recovery(Brama.id(), keyword()) :: :ok | {:error, :not_found}
  defdelegate simulate_recovery(identifier, opts \\ []), to: Brama, as: :success

  @doc "Unregisters one circuit. Unlike `reset/0`, this leaves tests with `async: true` alone."
  @spec reset(Brama.id(), keyword()) :: :ok | Brama.error()
  defdelegate reset(identifier, opts \\ []), to: Brama, as: :unregister

  @doc """
  Unregisters all circuits of this VM, and undoes `Brama.configure/1`.

  That includes the circuits of tests that are running, so it is only for `async: false`.
  """
  @spec reset() :: :ok | Brama.error()
  def reset do
    Brama.ConnectionManager.reset_defaults()

    results =
      for {name, _} <- Brama.Admission.Gate.circuits(), do: Brama.API.Commands.unregister(name)

    Enum.find(results, :ok, &(&1 != :ok))
  end

  # Another expiry means that somebody has opened the circuit again.
  defp await_expiry(identifier, opts) do
    Process.sleep(2)

    case Brama.status(identifier, opts) do
      {:ok, %{state: :open, expiry: 1}} -> await_expiry(identifier, opts)
      {:ok, _} -> :ok
      error -> error
    end
  end
end
