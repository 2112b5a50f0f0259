defmodule Brama.Error do
  @moduledoc """
  An invalid option, a request that the cluster has refused or not answered, or a stream that has
  passed its time limit.

    * `reason` is for programs: `"UNREACHABLE"`, or a reason of the cluster such as
      `"INVALID_ARGUMENT"` and `"PERMISSION_DENIED"`. Streams raise `"TIMEOUT"`, and
      `"STREAM_ENDED"` if they are read after their task has ended.
    * `status` is the HTTP status, if there was a response.
    * `maybe_applied` is true if the request can have taken effect.
  """
  defexception [:reason, :message, :status, maybe_applied: false]

  @type t :: %__MODULE__{
          reason: String.t(),
          message: String.t(),
          status: pos_integer() | nil,
          maybe_applied: boolean()
        }

  @doc false
  @spec invalid(String.t()) :: t()
  def invalid(message), do: %__MODULE__{reason: "INVALID_ARGUMENT", message: message}
end
