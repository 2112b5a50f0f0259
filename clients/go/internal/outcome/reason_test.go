package outcome

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"brama.example/brama.git/clients/go/internal/base"
)

// reasonOf is what the fleet reads about an error with this text.
func reasonOf(text string) string {
	err := errors.New(text)
	found, rules := inspect(err), Classifier{Settings: &base.Settings{}}
	return PublicReason(new(rules.describe(background, err, &found, false)).ReportedReason())
}

func TestReasonsFollowTheVectors(t *testing.T) {
	content, err := os.ReadFile("../../../../tests/conformance/reasons.json")
	must(t, err)
	var vectors []struct{ Text, Reason string }
	must(t, json.Unmarshal(content, &vectors))
	equal(t, len(vectors) > 50, true)
	for _, vector := range vectors {
		if found := reasonOf(vector.Text); found != vector.Reason {
			t.Errorf("%q became %q, expected %q", vector.Text, found, vector.Reason)
		}
	}
	equal(t, PublicReason("bad \xff"), "bad \uFFFD")
}

func TestALongReasonIsCutBetweenCharactersAndBeforeASecret(t *testing.T) {
	reason := reasonOf(strings.Repeat("żółw 🐢 ", 1000))
	equal(t, utf8.ValidString(reason) && len(reason) > 1015 && len(reason) <= 1024, true)
	equal(t, PublicReason("to http://me:"+strings.Repeat("1", 3000)+"@bank"), "to")
}
