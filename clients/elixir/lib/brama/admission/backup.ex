defmodule Brama.Admission.Backup do
  @moduledoc false
  # What the program has declared about a circuit. It is kept in ETS, so that the circuit's process
  # can go on after a crash.

  alias Brama.{Policy, Status}
  alias Brama.Admission.OfflineBreaker
  alias Brama.Base.{CallOptions, Name}

  # Only a standalone client keeps its `breaker`. Any other gets the state from the cluster.
  defstruct [:name, :status, :policy, :options, :breaker, :follows, declared: false]

  @type t :: %__MODULE__{
          name: Name.t(),
          status: Status.t(),
          policy: Policy.t(),
          options: CallOptions.t(),
          breaker: OfflineBreaker.t() | nil,
          declared: boolean(),
          follows: boolean() | :by_default | nil
        }

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public])

  @spec put(t()) :: true
  def put(backup), do: :ets.insert(__MODULE__, {backup.name, backup})

  @spec get(Name.t()) :: t() | nil
  def get(name), do: :ets.lookup_element(__MODULE__, name, 2, nil)

  @spec delete(Name.t()) :: true
  def delete(name), do: :ets.delete(__MODULE__, name)
end
