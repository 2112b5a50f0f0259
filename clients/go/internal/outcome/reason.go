package outcome

import (
	"net/url"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file removes secrets from an error's text and shortens it, because the whole fleet can read
// the reason of a failure. See "Reasons" in docs/internals/protocol.md.

const (
	maxReasonBytes = 1024
	// Secrets are removed from at most so much of a text.
	maxTextBytes = 2 * maxReasonBytes

	secretKey    = `(?:password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key)`
	secretHeader = `(?:authorization|cookie)`
	secretField  = `(?:auth|bearer|credentials?|userinfo|query)`
	quotedValue  = `(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?)`
	closedValue  = `(?:(?:b|~c|Some)?(?:` + quotedValue + `|[\[{(](?:` + quotedValue + `|[^\]})"'])*[\]})]?))`
	bareValue    = `(?:[^ ]*[^ )\]}>.,;:'"\\])`
	assignment   = `(?:(?:\\?["'])? *(?:=>|=|:) *)`
)

var (
	hostForm   = regexp.MustCompile(`^(\[[^\]]*\]|[^:]*)(:[0-9]*)?$`)
	escape     = regexp.MustCompile(`(?i)%(?:2[35F]|3[ABDF]|40)|\\/`)
	dataSource = regexp.MustCompile(`^([^:]*?)[\w.-]*:.*@((?:tcp[46]?|unix)\()`)
	// The secret follows group 1. A program without failures does not compile these.
	labels = sync.OnceValue(func() []*regexp.Regexp {
		return []*regexp.Regexp{
			regexp.MustCompile(`(Command )'(?:.*'( (?:returned|timed out|died) )|.*)`),
			regexp.MustCompile(`(Command failed: |\[SQL: |\[parameters: |input_value=|with args beginning with: ).+`),
			regexp.MustCompile(`(?i)((?:` + secretKey + `|` + secretHeader + `|` + secretField + `)(?:` + assignment +
				`|["'], *)|:bearer, *|header value:? |Headers\.\w+: )` + closedValue),
			regexp.MustCompile(`(?i)(` + secretHeader + assignment + `)(?:\*\*\*|[^ ].*)`),
			regexp.MustCompile(`(?i)/token["']?: |` + secretKey + `::|(` + secretKey + assignment + `)(?:\*\*\*|` + bareValue + `)`),
			regexp.MustCompile(`(?i)((?:\bbearer|--password|--token) +)(?:\*\*\*|` + closedValue + `|` + bareValue + `)`),
		}
	})
)

// PublicReason is what the fleet may read of a text.
func PublicReason(text string) string {
	if text == "" {
		return ""
	}
	words := strings.Split(base.WithoutControls(firstLine(text)), " ")
	for index, word := range words {
		words[index] = cleanWord(word, 4)
	}
	text = strings.Join(words, " ")
	for _, label := range labels() {
		text = hide(label, text)
	}
	return strings.TrimRight(base.Cut(text, maxReasonBytes), " ")
}

// firstLine has at most maxTextBytes, and keeps no longer text alive.
func firstLine(text string) string {
	line := strings.TrimLeft(text, " \t\r\n")
	line, _, _ = strings.Cut(line, "\n")
	line, _, _ = strings.Cut(line, "\r")
	if len(line) > maxTextBytes {
		// Only the missing end of the last word could show that it is a password.
		end := strings.LastIndexFunc(line[:maxTextBytes], func(r rune) bool { return r == ' ' || unicode.IsControl(r) })
		line = line[:max(end, 0)]
	}
	if len(text) > maxTextBytes {
		return strings.Clone(line)
	}
	return line
}

// hide keeps a match without group 1.
func hide(label *regexp.Regexp, text string) string {
	var hidden []byte
	end := 0
	for _, match := range label.FindAllStringSubmatchIndex(text, -1) {
		if match[2] >= 0 {
			hidden = label.ExpandString(append(hidden, text[end:match[0]]...), "${1}***${2}", text, match)
			end = match[1]
		}
	}
	return string(hidden) + text[end:]
}

// cleanWord looks through so many layers of encoding.
func cleanWord(word string, layers int) string {
	if !strings.ContainsAny(word, "/%@") {
		return word
	}
	body := strings.TrimRight(word, ")]}>.,;:!?#'\"`\\")
	word = dataSource.ReplaceAllString(withoutQuery(withoutUsers(body)), "${1}${2}") + word[len(body):]
	if decoded := escape.ReplaceAllStringFunc(word, unescape); layers > 0 && decoded != word {
		if cleaned := cleanWord(decoded, layers-1); cleaned != decoded {
			return cleaned
		}
	}
	return word
}

func withoutUsers(word string) string {
	var cleaned strings.Builder
	for {
		scheme, rest, found := strings.Cut(word, "://")
		if cleaned.WriteString(scheme); !found {
			return cleaned.String()
		}
		cleaned.WriteString("://")
		rest = rest[strings.LastIndex(authority(rest), "@")+1:]
		// A password can have a "/", "?" or "#". Then what looks like the port is no number.
		if !hostForm.MatchString(authority(rest)) {
			rest = rest[strings.LastIndex(rest, "@")+1:]
		}
		word = rest
	}
}

func authority(rest string) string {
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		return rest[:end]
	}
	return rest
}

func withoutQuery(word string) string {
	if start := strings.Index(word, "://"); start >= 0 {
		if end := strings.IndexAny(word[start:], "?#;"); end >= 0 {
			word = word[:start+end]
		}
	}
	if path, query, _ := strings.Cut(word, "?"); strings.Contains(path, "/") && strings.Contains(query, "=") {
		return path
	}
	return word
}

func unescape(sequence string) string {
	if sequence == `\/` {
		return "/"
	}
	decoded, _ := url.PathUnescape(sequence) // The expression has checked the digits.
	return decoded
}
