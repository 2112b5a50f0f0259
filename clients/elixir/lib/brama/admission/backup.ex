defmodule Brama.Admission.Backup do
  @moduledoc false
  # What a circuit's process needs to begin, and to go on after a crash.
  #
  # Each circuit has one process in this VM. If that crashes, the policy and the options that the
  # program has registered would be lost with it. So the process keeps a copy in an ETS table that
  # outlasts it, and its successor begins from that copy.

  alias Brama.{Policy, Status}
  alias Brama.Admission.OfflineBreaker
  alias Brama.Base.{CallOptions, Name}

  # The fields:
  #   - `status`: the circuit's state and figures, as `Brama.status/2` returns them.
  #   - `options`: the default options of its calls, such as a timeout.
  #   - `declared`: the program has called `Brama.register/2`. It is false if only the first call of
  #     a guarded function has created the circuit.
  #   - `follows`: the program has set `follow_deployment`, so its policy replaces the one that the
  #     cluster has.
  #   - `breaker`: the state of the breaker, if the client is *standalone*, which means that it
  #     works without any cluster. Otherwise it is `nil`, because the successor gets the state from
  #     the cluster.
  defstruct [:name, :status, :policy, :options, :breaker, declared: false, follows: false]

  @type t :: %__MODULE__{
          name: Name.t(),
          status: Status.t(),
          policy: Policy.t(),
          options: CallOptions.t(),
          breaker: OfflineBreaker.t() | nil,
          declared: boolean(),
          follows: boolean()
        }

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public])

  @spec put(t()) :: true
  def put(backup), do: :ets.insert(__MODULE__, {backup.name, backup})

  @spec get(Name.t()) :: t() | nil
  def get(name), do: List.first(for {_, backup} <- :ets.lookup(__MODULE__, name), do: backup)

  @spec delete(Name.t()) :: true
  def delete(name), do: :ets.delete(__MODULE__, name)
end
