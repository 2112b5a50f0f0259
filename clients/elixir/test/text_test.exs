defmodule Brama.TextTest do
  use ExUnit.Case, async: true

  alias Brama.Base.Text

  test "each text of the shared vectors gives its reason" do
    vectors = JSON.decode!(File.read!("../../tests/conformance/reasons.json"))

    for %{"text" => text, "reason" => reason} <- vectors,
        do: assert(Text.redacted(text) == reason)
  end

  test "terms lose their secrets" do
    for term <- [
          [auth: {:bearer, "SECRET"}],
          [{~c"authorization", ~c"Basic SECRET"}],
          "ERR unknown command 'PUT', with args beginning with: 'SECRET' ",
          {:timeout,
           {:gen_server, :call, [:eredis, {:request, [["*", ~c"2", "\r\n"], ["SECRET"]]}]}},
          %{secret_access_key: "SECRET"},
          URI.parse("https://me:SECRET@bank/x?key=SECRET"),
          "password=SECRET " <> <<255>>
        ],
        do: refute(Text.redacted(term) =~ "SECRET")
  end

  test "other texts stay" do
    for text <- [
          "",
          "is it up? no: 50% of 3/4?",
          "mail me@example.com, at 12:30",
          "http://a/b@c."
        ],
        do: assert(Text.redacted(text) == text)
  end

  test "texts are valid and short" do
    assert Text.of("żżż", 5) == "żż"
    assert Text.of(<<?a, 255>>) == ~S("a\xFF")
  end
end
