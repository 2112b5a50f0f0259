defmodule Brama.Outcome.Facts.Headers do
  @moduledoc false
  # Reads the headers of any HTTP library: a map or a list of pairs, with texts or charlists in any
  # case. Any other term has no headers.

  @max_headers 128
  @max_bytes 256
  @max_duration 30 * 86_400_000
  @months ~w(Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec)

  @doc "The first value with one of these names, which are in lower case."
  @spec get(term(), String.t() | [String.t()]) :: binary() | nil
  def get(headers, names) when map_size(headers) <= @max_headers,
    do: get(Map.to_list(headers), names)

  def get(headers, names), do: find(headers, List.wrap(names), @max_headers)

  defp find([{key, value} | rest], names, left) when left > 0 do
    key = text(key, @max_bytes) || ""

    if Enum.any?(
         names,
         &(byte_size(&1) == byte_size(key) and &1 == String.downcase(key, :ascii))
       ),
       do: text(with([first | _] when is_binary(first) <- value, do: first), @max_bytes),
       else: find(rest, names, left - 1)
  end

  defp find(_rest, _names, _left), do: nil

  @doc "The milliseconds of `Retry-After`, which has seconds or a date."
  @spec retry_after(term()) :: non_neg_integer() | nil
  def retry_after(headers) do
    with value when value != nil <- get(headers, "retry-after"),
         do: duration(value, 1_000) || until(value)
  end

  @doc "The milliseconds of a number of `unit` milliseconds, which can be a text."
  @spec duration(term(), pos_integer()) :: non_neg_integer() | nil
  def duration(number, unit) when is_number(number) and number >= 0,
    do: ceil(min(number, div(@max_duration, unit)) * unit)

  def duration(text, unit) when is_binary(text) and byte_size(text) <= 32 do
    case Float.parse(String.trim(text)) do
      {number, ""} -> duration(number, unit)
      _ -> nil
    end
  end

  def duration(_other, _unit), do: nil

  defp until(date) do
    with [_weekday, day, month, year, time, "GMT"] <- String.split(date),
         index when index != nil <- Enum.find_index(@months, &(&1 == month)),
         month = String.pad_leading("#{index + 1}", 2, "0"),
         {:ok, at, 0} <- DateTime.from_iso8601("#{year}-#{month}-#{day}T#{time}Z") do
      duration(max(DateTime.diff(at, DateTime.utc_now(), :millisecond), 0), 1)
    else
      _ -> nil
    end
  end

  @doc "A binary or a list of bytes as a binary, if it has at most `limit` bytes."
  @spec text(term(), pos_integer()) :: binary() | nil
  def text(text, limit) when is_binary(text), do: if(byte_size(text) <= limit, do: text)
  def text(list, limit), do: if(bytes?(list, limit), do: :erlang.list_to_binary(list))

  defp bytes?([byte | rest], left) when byte in 0..255 and left > 0, do: bytes?(rest, left - 1)
  defp bytes?(rest, _left), do: rest == []
end
