defmodule Brama.Admission.WorkQueue do
  @moduledoc false
  # Lists the circuits that have something for the next regular report, so that idle ones cost
  # nothing. A second table has the circuits whose views limit the time between two reports.
  #
  # The caller that counts the first outcome in a gate adds the circuit. If it is killed before
  # that, the periodic cleanup finds the outcome.

  @intervals Module.concat(__MODULE__, Intervals)

  @spec create_tables() :: :ets.table()
  def create_tables do
    :ets.new(__MODULE__, [:named_table, :public, write_concurrency: true])
    :ets.new(@intervals, [:named_table, :public])
  end

  @doc "The next regular report must ask this circuit."
  @spec add(pid()) :: true
  def add(circuit) do
    :ets.insert(__MODULE__, {circuit})
  rescue
    # The application has stopped during the call.
    ArgumentError -> true
  end

  @doc "Empties the list, and returns its circuits. The report must then ask each of them."
  @spec take() :: [pid()]
  def take, do: for({pid} <- :ets.tab2list(__MODULE__), :ets.delete(__MODULE__, pid), do: pid)

  @doc "Sets the longest time between two regular reports of a circuit, or `nil` for no limit."
  @spec put_interval(Brama.Base.Name.t(), pos_integer() | nil) :: true
  def put_interval(name, nil), do: :ets.delete(@intervals, name)
  def put_interval(name, ms), do: :ets.insert(@intervals, {name, ms})

  @spec intervals() :: [pos_integer()]
  def intervals, do: :ets.select(@intervals, [{{:_, :"$1"}, [], [:"$1"]}])

  @doc "Forgets a circuit that is removed."
  @spec delete(Brama.Base.Name.t(), pid()) :: true
  def delete(name, circuit) do
    put_interval(name, nil)
    :ets.delete(__MODULE__, circuit)
  end
end
