# Before Elixir 1.18 the client needs Jason, and the checks use no package of Hex. So these modules
# take the places of Jason and of Elixir's JSON there. They need OTP 27.
if Version.match?(System.version(), "< 1.18.0") do
  defmodule Jason do
    @moduledoc false

    @spec encode!(term()) :: String.t()
    def encode!(term), do: IO.iodata_to_binary(:json.encode(term, &encode/2))

    @spec decode(binary()) :: {:ok, term()} | {:error, Exception.t()}
    def decode(text) do
      {term, nil, ""} = :json.decode(String.trim(text), nil, %{null: nil})
      {:ok, term}
    rescue
      error -> {:error, error}
    end

    defp encode(nil, _encoder), do: "null"
    defp encode(term, encoder), do: :json.encode_value(term, encoder)
  end

  defmodule JSON do
    @moduledoc false

    @spec encode!(term()) :: String.t()
    defdelegate encode!(term), to: Jason

    @spec decode!(binary()) :: term()
    def decode!(text) do
      {:ok, term} = Jason.decode(text)
      term
    end
  end
end
