defmodule Brama.Base.Mailbox do
  @moduledoc false
  # Bounds the mailbox of a process that runs the program's code for each event.

  @type t :: {pid(), :atomics.atomics_ref()}

  @limit 10_000

  @doc "The mailbox of the calling process."
  @spec new() :: t()
  def new, do: {self(), :atomics.new(1, [])}

  @doc "Sends the message, or drops it and logs that `consumer` is too slow."
  @spec push(t(), term(), String.t()) :: term()
  def push({pid, count} = mailbox, message, consumer) do
    if :atomics.add_get(count, 1, 1) <= @limit do
      send(pid, message)
    else
      done(mailbox)
      Brama.Log.warning("dropping events, because #{consumer} is too slow")
    end
  end

  @doc "The process has taken one message."
  @spec done(t()) :: :ok
  def done({_pid, count}), do: :atomics.sub(count, 1, 1)
end
