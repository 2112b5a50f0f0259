package brama

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// escaped spells out the characters that can break a line of a log, or change its direction.
func escaped(text string) string {
	var safe strings.Builder
	safe.Grow(len(text))
	for _, r := range text {
		if unicode.IsControl(r) || (r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)) {
			safe.WriteString(fmt.Sprintf(`\u%04x`, r))
		} else {
			safe.WriteRune(r)
		}
	}
	return safe.String()
}

// withoutControls also makes valid UTF-8.
func withoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// cut makes valid UTF-8 of at most size bytes, without control characters.
func cut(text string, size int) string {
	for index := range len(text) {
		if text[index] < ' ' || text[index] > '~' {
			text = withoutControls(text)
			break
		}
	}
	if len(text) <= size {
		return text
	}
	for !utf8.RuneStart(text[size]) {
		size--
	}
	return text[:size]
}
