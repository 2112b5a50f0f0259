package admission

import (
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

func TestOnlyTheLastItemKeepsALongText(t *testing.T) {
	var waiting outcomes
	long := strings.Repeat("a ", 10_000)
	for generation := range int64(3) {
		i := waiting.itemFor(&grant{generation: generation + 1}, outcome.Failed, "", 1)
		i.count(&outcome.Outcome{Kind: outcome.Failed}, 1, false)
		i.lastFailure.Reason = long
	}
	for index, i := range waiting.items {
		equal(t, i.lastFailure.Reason == long, index == 2)
	}
	waiting.expire(base.Never)
	equal(t, len(waiting.old.lastFailure.Reason) <= 2048, true)
	equal(t, outcome.PublicReason(waiting.old.lastFailure.Reason), outcome.PublicReason(long))
}
