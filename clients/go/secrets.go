package brama

import (
	"net/url"
	"regexp"
	"strings"
)

var (
	wordForm = regexp.MustCompile(`\S+`)
	hostForm = regexp.MustCompile(`^(\[[^\]]*\]|[^:]*)(:\d*)?$`)
	escape   = regexp.MustCompile(`%[[:xdigit:]]{2}|\\/`)
	// The drivers of MySQL have "user:password@tcp(host)/database".
	dataSource = regexp.MustCompile(`[\w.-]*:\S*@(tcp[46]?|unix)\(`)
	labelled   = regexp.MustCompile(`(?i)(\bbearer |authorization['"]?: ?['"\[]?basic |` +
		`(?:password|secret|token|api[-_]?key)(?:=|['"]: ?))(?:"[^"]*"|'[^']*'|\S+)`)
)

// withoutSecrets removes the credentials, queries and fragments of URLs, and values that have the
// label of a secret. In doubt, it removes more.
func withoutSecrets(text string) string {
	text = wordForm.ReplaceAllStringFunc(text, func(word string) string { return cleanWord(word, 4) })
	return labelled.ReplaceAllString(dataSource.ReplaceAllString(text, "${1}("), "${1}***")
}

// cleanWord looks through so many layers of encoding.
func cleanWord(word string, layers int) string {
	if !strings.ContainsAny(word, "/%") {
		return word
	}
	body := strings.TrimRight(word, ")]}>.,;:!?#'\"`\\")
	cleaned := withoutQuery(withoutUsers(body))
	if decoded := escape.ReplaceAllStringFunc(cleaned, unescape); decoded != cleaned {
		if layers == 0 {
			cleaned = ""
		} else if inner := cleanWord(decoded, layers-1); inner != decoded {
			cleaned = inner
		}
	}
	return cleaned + word[len(body):]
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
