package base

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escaped spells out the characters that can break a line of a log, or change its direction.
func Escaped(text string) string {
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

// WithoutControls replaces each control character with a space, and makes valid UTF-8.
func WithoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// Cut makes valid UTF-8 of at most size bytes, without control characters.
func Cut(text string, size int) string {
	for index := range len(text) {
		if text[index] < ' ' || text[index] > '~' {
			text = WithoutControls(text)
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
