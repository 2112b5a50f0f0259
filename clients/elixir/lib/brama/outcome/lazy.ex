defmodule Brama.Outcome.Lazy do
  @moduledoc false
  # Finds the stream in the result of a guarded function, and puts another one in its place.

  @doc "The part of a result that can be lazy: its value, or the body of that."
  @spec part(term()) :: term()
  def part({:ok, inner}), do: part(inner)
  # A gRPC stream with its headers.
  def part({:ok, inner, %{}}), do: part(inner)
  def part(%{body: body}), do: part(body)
  def part(%{body_stream: body}), do: part(body)
  def part(result), do: result

  @doc "Replaces the stream that `part/1` has found. A `Stream` struct stays one."
  @spec replace(term(), Enumerable.t()) :: term()
  def replace({:ok, inner}, stream), do: {:ok, replace(inner, stream)}
  def replace({:ok, inner, %{} = headers}, stream), do: {:ok, replace(inner, stream), headers}
  def replace(%{body: body} = result, stream), do: %{result | body: replace(body, stream)}

  def replace(%{body_stream: body} = result, stream),
    do: %{result | body_stream: replace(body, stream)}

  def replace(%Stream{}, stream), do: Stream.map(stream, & &1)
  def replace(_part, stream), do: stream

  @doc """
  Whether a part is a stream that can be replaced. Programs use the fields of other enumerable
  structs, so those are replaced only if the program has `declared?` the call to be a stream.
  """
  @spec stream?(term(), boolean()) :: boolean()
  def stream?(part, true = _declared?),
    do: is_function(part, 2) or (is_struct(part) and Enumerable.impl_for(part) != nil)

  def stream?(%Stream{enum: source}, false), do: not is_struct(source, File.Stream)

  # `Stream.resource/3` and `Task.async_stream/3` return functions.
  def stream?(fun, false) when is_function(fun, 2),
    do: elem(Function.info(fun, :module), 1) in [Stream, Task, Task.Supervisor]

  def stream?(_part, false), do: false
end
