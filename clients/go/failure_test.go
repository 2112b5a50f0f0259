package brama

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestReasonsLoseTheirSecrets(t *testing.T) {
	for text, expected := range map[string]string{
		`Get "https://me:pw@bank/x?key=1": EOF`:    `Get "https://bank/x": EOF`,
		"postgres://u:p/w#d@db:5432/shop is down":  "postgres://db:5432/shop is down",
		"cannot open u:p@ss@tcp(db:3306)/shop":     "cannot open tcp(db:3306)/shop",
		"host=db password='a b' user=u":            "host=db password=*** user=u",
		"map[Authorization:[Basic dTpw]]":          "map[Authorization:[Basic ***",
		`{"api_key": "k"} with Bearer abc.def`:     `{"api_key": ***} with Bearer ***`,
		"https%3A%2F%2Fu%3Apw%40a%2Fb%3Fk%3D1":     "https://a/b",
		"http://[::1]:80/a%20b: 100% of me@a.b, ?": "http://[::1]:80/a%20b: 100% of me@a.b, ?",
		"two\nlines \xff":                          "two lines \uFFFD",
	} {
		equal(t, publicReason(text), expected)
	}
}

func TestALongReasonIsCutBetweenCharactersAndBeforeASecret(t *testing.T) {
	reason := publicReason(describe(background, errors.New(strings.Repeat("żółw 🐢 ", 1000))).reason)
	equal(t, utf8.ValidString(reason) && len(reason) > 1020 && len(reason) <= 1024, true)
	equal(t, describe(background, errors.New("to http://me:"+strings.Repeat("1", 3000)+"@bank")).reason, "to")
}

func TestClasses(t *testing.T) {
	for expected, err := range map[string]error{
		"":            fmt.Errorf("a: %w", errBoom),
		"timeout":     &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded},
		"503":         errors.Join(errBoom, &StatusError{503}),
		"net.OpError": fmt.Errorf("a: %w", &net.OpError{Op: "dial", Err: errBoom}),
		"my own":      fmt.Errorf("a: %w", &Failure{Err: context.DeadlineExceeded, Class: "my\town"}),
	} {
		equal(t, describe(background, err).class, expected)
	}
}
