package brama

import (
	"log/slog"
	"strings"
	"testing"
)

func TestANameCannotChangeTheDirectionOfALog(t *testing.T) {
	var log lockedBuffer
	config := Config{Standalone: true, Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	circuit := newClient(t, config).MustCircuit(Settings{Name: "żółw\u202e"})
	must(t, circuit.Open(background, "test", Never))
	equal(t, strings.Contains(circuit.Do(background, succeed).Error(), `żółw\u202e`), true)
	eventually(t, "the line", func() bool { return strings.Contains(log.String(), "żółw") })
	equal(t, strings.Contains(log.String(), "\u202e"), false)
}
