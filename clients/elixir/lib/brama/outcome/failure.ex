defmodule Brama.Outcome.Failure do
  @moduledoc false
  # What an error says about the dependency. It knows the errors of common libraries by their
  # shapes, and runs none of their code.

  alias Brama.Base.Text

  @grpc_codes ~w(OK CANCELLED UNKNOWN INVALID_ARGUMENT timeout NOT_FOUND ALREADY_EXISTS
                 PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE
                 UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED)
  @timeouts [:timeout, :etimedout, :connect_timeout, :recv_timeout]
  @network ~w(econnrefused econnreset ehostunreach enetunreach nxdomain closed)a ++ @timeouts
  # The caller's mistakes in Mint (and so Finch and Req) and `:httpc`, and the rejections of
  # other breakers.
  @mistakes ~w(invalid_header_name invalid_header_value invalid_request_target
               too_many_concurrent_requests headers_error invalid_uri bad_scheme no_scheme
               invalid_method bad_body_generator blown fuse_blown)a
  # Where a rejection or a response can be in other terms: in which fields, how deep, and among how
  # many entries of each.
  @wrappers [:term, :reason, :error, :errors, :cause, :response, :env]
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

  @doc """
  The names that precede `class/1` if the circuit has a rule for them: the error's struct, and its
  own status or atom, such as `etimedout` for the class `timeout`.
  """
  @spec names(term()) :: [module() | String.t()]
  def names(%module{} = error), do: [module | own_name(error)]
  def names(error), do: own_name(error)

  defp own_name(%{status: status}) when is_integer(status), do: [Text.of(status)]
  defp own_name(%{reason: reason}) when is_atom(reason), do: own_name(reason)
  defp own_name(reason), do: if(is_atom(reason), do: [Text.of(reason, 64)], else: [])

  @doc "Whether the error is a cancellation, the caller's mistake, or a rejection in this VM."
  @spec unrelated_to_dependency?(term()) :: boolean()
  def unrelated_to_dependency?(error), do: mistake?(error) or rejected_by(error) != nil

  @doc "Whether the wait for a slot in a pool of Finch, poolboy or hackney has timed out."
  @spec pool_timeout?(term()) :: boolean()
  def pool_timeout?(%RuntimeError{message: "Finch was unable to provide a conn" <> _}), do: true
  def pool_timeout?({:timeout, {NimblePool, :checkout, _}}), do: true
  def pool_timeout?({:timeout, {:gen_server, :call, [_poolboy, {:checkout, _, _} | _]}}), do: true
  def pool_timeout?(%{__exception__: true, term: {:error, reason}}), do: pool_timeout?(reason)
  def pool_timeout?(%{reason: reason}), do: pool_timeout?(reason)
  def pool_timeout?(reason), do: reason == :checkout_timeout

  @doc "The circuit whose rejection is in the error, as its scope and its identifier."
  @spec rejected_by(term()) :: {term(), term()} | nil
  def rejected_by(error), do: find(error, &rejection/1, @depth)

  @doc "The status of an HTTP response in the error."
  @spec status(term()) :: 100..599 | nil
  def status(error), do: find(error, &http_status/1, @depth)

  @doc "The text for an error with an HTTP response. Its own text would have the body."
  @spec without_body(term()) :: String.t() | nil
  def without_body(error) do
    if status = status(error),
      do:
        if(is_struct(error),
          do: "#{Text.type(error, nil)}: HTTP #{status}",
          else: "HTTP #{status}"
        )
  end

  @doc """
  Why the process `pid` has ended during a call. `starter` is the process that waits for `pid`, or
  that has spawned it.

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

  # `GRPC.Stub` gives this text to a stream that its caller has cancelled.
  defp mistake?(%{__struct__: GRPC.RPCError, status: 1} = error),
    do: Map.get(error, :message) == "The operation was cancelled"

  defp mistake?(%{__struct__: ExternalService.CircuitBreakerOpen}), do: true
  defp mistake?(%{__exception__: true, term: {:error, reason}}), do: mistake?(reason)
  defp mistake?(%{reason: reason}), do: mistake?(reason)
  defp mistake?(reason) when tuple_size(reason) > 0, do: elem(reason, 0) in @mistakes
  defp mistake?(reason), do: reason in @mistakes

  defp rejection(%{identifier: id, state: _, failure_count: _, retry_after: _} = status),
    do: {Map.get(status, :scope), id}

  defp rejection(_term), do: nil

  defp http_status(%{status: status} = term) when status in 100..599, do: answered(term, status)

  defp http_status(%{status_code: status} = term) when status in 100..599,
    do: answered(term, status)

  # This clause is for `Stripe.Error`, whose `extra` also has the body.
  defp http_status(%{extra: %{http_status: status}}) when status in 100..599, do: status
  defp http_status({{_version, status, _phrase}, _, _body}) when status in 100..599, do: status
  defp http_status({:http_error, status, _response}) when status in 100..599, do: status
  # The response tuple of hackney, and the tuples that programs make of a response.
  defp http_status({tag, status, _headers, body}), do: http_status({tag, status, body})
  defp http_status({tag, status, body}) when is_atom(tag), do: http_status({status, body})

  defp http_status({status, body}) when status in 400..599,
    do: if(is_binary(body) or is_list(body) or is_map(body), do: status)

  defp http_status(_term), do: nil

  # An exception that an error of the network has caused has no response, so its message can stay.
  defp answered(term, status) do
    bare? = is_exception(term) and Map.take(term, [:body, :headers]) == %{}
    if not (bare? and find(term, &(&1 in @network), @depth) == true), do: status
  end

  # The first result of `fun` for the term or one of its parts.
  defp find(term, fun, 0), do: fun.(term)

  defp find(term, fun, depth),
    do: fun.(term) || Enum.find_value(parts(term, @width), &find(&1, fun, depth - 1))

  defp parts([first | rest], left) when left > 0, do: [first | parts(rest, left - 1)]
  defp parts({_server, :call, arguments}, _left) when is_list(arguments), do: []
  defp parts(term, left) when tuple_size(term) <= left, do: Tuple.to_list(term)
  defp parts(%{} = term, _left), do: Map.values(Map.take(term, @wrappers))
  defp parts(_term, _left), do: []
end
