package brama

import (
	"strings"
	"testing"
)

func TestOnlyTheLastItemKeepsALongText(t *testing.T) {
	var waiting outcomes
	long := strings.Repeat("a ", 10_000)
	for generation := range int64(3) {
		i := waiting.itemFor(&grant{generation: generation + 1}, failed, "", 1)
		i.count(&outcome{kind: failed}, 1, false)
		i.lastFailure.reason = long
	}
	for index, i := range waiting.items {
		equal(t, i.lastFailure.reason == long, index == 2)
	}
	waiting.expire(never)
	equal(t, len(waiting.old.lastFailure.reason) <= 2048, true)
	equal(t, publicReason(waiting.old.lastFailure.reason), publicReason(long))
}
