defmodule Brama.Failure do
  @moduledoc false
  # What an error says about the dependency. It knows the errors of common libraries by their
  # shapes, and runs none of their code.

  @grpc_codes ~w(OK CANCELLED UNKNOWN INVALID_ARGUMENT timeout NOT_FOUND ALREADY_EXISTS
                 PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE
                 UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED)
  @timeouts [:timeout, :etimedout, :connect_timeout, :recv_timeout]
  # Of Mint, and so of Finch and Req; of `:httpc`; and of the pool of hackney.
  @mistakes ~w(invalid_header_name invalid_header_value invalid_request_target
               headers_error invalid_uri bad_scheme no_scheme invalid_method
               bad_body_generator checkout_timeout)a
  # How deep a rejection can be in other terms, and how many entries of each are read.
  @depth 4
  @width 8

  @doc "The class of a failure with this error."
  @spec class(term()) :: atom() | integer() | String.t()
  def class(%{__struct__: GRPC.RPCError, status: code}) when code in 0..16,
    do: Enum.at(@grpc_codes, code)

  def class(%{status: status}) when is_integer(status), do: status
  def class(%{status_code: status}) when is_integer(status), do: status
  def class(%{reason: reason}), do: class(reason)
  def class(%{__exception__: true, term: {:error, reason}}), do: class(reason)
  def class({{_version, status, _phrase}, _headers, _body}) when status in 100..599, do: status
  def class({:http_error, status, _response}) when status in 100..599, do: status
  def class({:failed_connect, [_address, {_, _, reason} | _]}), do: class(reason)
  def class({:timeout, _call}), do: :timeout
  def class(reason) when reason in @timeouts, do: :timeout
  def class(reason), do: if(is_atom(reason) and not is_boolean(reason), do: reason)

  @doc "Whether the error is a cancellation, the caller's mistake, or a rejection by a circuit."
  @spec blameless?(term()) :: boolean()
  def blameless?(error), do: mistake?(error) or rejection?(error, @depth)

  @doc "The name of the error's struct, or else the class."
  @spec type(term(), String.t() | nil) :: String.t()
  def type(%module{}, _class), do: inspect(module)
  def type(_error, class), do: class || "error"

  @doc """
  Why the process `pid` has ended during a call. `starter` is that of `Brama.Callers.starter/0`.

  A crash comes through a link. It is the call's own, such as that of an inner task, unless the
  starter has ended too: then it can have come from there.
  """
  @spec of_exit(term(), pid(), pid() | nil) :: :cancelled | :timeout | {:crashed, term()}
  def of_exit({:timeout, {Task, await, [tasks, _]}}, pid, _starter)
      when await in [:await, :await_many] do
    if Enum.any?(List.wrap(tasks), &match?(%Task{pid: ^pid}, &1)), do: :timeout, else: :cancelled
  end

  def of_exit(reason, _pid, _starter) when reason in [:normal, :shutdown, :killed, :noproc],
    do: :cancelled

  def of_exit({:shutdown, _}, _pid, _starter), do: :cancelled

  def of_exit(reason, _pid, starter) do
    if is_pid(starter) and node(starter) == node() and not Process.alive?(starter),
      do: :cancelled,
      else: {:crashed, without_stacktrace(reason)}
  end

  defp without_stacktrace({error, [{_, _, _, _} | _]}), do: error
  defp without_stacktrace(reason), do: reason

  defp mistake?(%{__struct__: GRPC.RPCError, status: 1}), do: true
  defp mistake?(%RuntimeError{message: "Finch was unable to provide a connection" <> _}), do: true
  defp mistake?({:timeout, {NimblePool, :checkout, _}}), do: true
  defp mistake?(%{reason: reason}), do: mistake?(reason)
  defp mistake?(reason) when tuple_size(reason) > 0, do: elem(reason, 0) in @mistakes
  defp mistake?(reason), do: reason in @mistakes

  defp rejection?(%{identifier: _, state: _, failure_count: _, retry_after: _}, _depth), do: true
  defp rejection?(_term, 0), do: false
  defp rejection?(term, depth) when is_list(term), do: any_rejection?(term, depth - 1, @width)

  defp rejection?(term, depth) when tuple_size(term) <= @width,
    do: rejection?(Tuple.to_list(term), depth)

  defp rejection?(%{} = term, depth),
    do: rejection?(Map.values(Map.take(term, [:term, :reason, :error, :errors, :cause])), depth)

  defp rejection?(_term, _depth), do: false

  defp any_rejection?([first | rest], depth, left) when left > 0,
    do: rejection?(first, depth) or any_rejection?(rest, depth, left - 1)

  defp any_rejection?(_rest, _depth, _left), do: false
end
