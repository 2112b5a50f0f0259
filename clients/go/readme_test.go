package brama

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const exampleImports = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
)

`

// The commands of the README install the module from a git URL, and its examples run against a
// cluster from `brama init`.
func TestTheReadmeWorksAfterAnInstallation(t *testing.T) {
	needNodeProgram(t)
	// The examples have fixed names, so each run needs a new cluster.
	config, err := startNode()
	must(t, err)
	folder := t.TempDir()
	// `check released-readme` names the folder of the last release.
	readme, err := os.ReadFile(filepath.Join(os.Getenv("README_FOLDER"), "README.md"))
	must(t, err)
	blocks := func(language string) (texts []string) {
		for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(readme, -1) {
			// The module in integration/ runs the recipes, most of which need other libraries.
			if text := string(match[1]); !regexp.MustCompile(`(grpc|attribute|bramaotel|sql)\.|^func unavailable`).MatchString(text) {
				texts = append(texts, text)
			}
		}
		return texts
	}
	environment := []string{
		"GIT_CONFIG_GLOBAL=" + filepath.Join(folder, "gitconfig"), "GIT_CONFIG_NOSYSTEM=1",
		"GIT_CONFIG_COUNT=2", "GIT_CONFIG_KEY_0=protocol.https.allow", "GIT_CONFIG_VALUE_0=never",
		"GIT_CONFIG_KEY_1=protocol.ssh.allow", "GIT_CONFIG_VALUE_1=never",
		"GOMODCACHE=" + filepath.Join(folder, "modules"), "GOFLAGS=-modcacherw " + os.Getenv("GOFLAGS"), "GOPROXY=off",
		"BRAMA_ENDPOINTS=" + config.Endpoints[0], "BRAMA_CA=" + config.CA, "BRAMA_TOKEN_FILE=" + config.TokenFile,
		"BRAMA_TIMEOUT=1min", "GORACE=atexit_sleep_ms=0",
	}
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "GIT_") {
			environment = append([]string{entry}, environment...)
		}
	}
	run := func(place, script string) string {
		t.Helper()
		var log strings.Builder
		command := exec.Command("sh", "-ec", script)
		command.Dir, command.Env, command.Stderr = filepath.Join(folder, place), environment, &log
		output, err := command.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", script, err, output, &log)
		}
		return string(output)
	}

	must(t, os.CopyFS(filepath.Join(folder, "repository/clients/go"), os.DirFS(".")))
	run("repository", "git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm test")

	examples := blocks("go")
	equal(t, strings.Count(examples[0], "\n") <= 5, true)
	last := len(examples) - 1
	program := exampleImports + "func TestExamples(*testing.T) {\nctx := context.Background()\n" +
		strings.Join(examples[:last], "") + "}\n" + examples[last]
	must(t, os.Mkdir(filepath.Join(folder, "shop"), fs.ModePerm))
	must(t, os.WriteFile(filepath.Join(folder, "shop/readme_test.go"), []byte(program), 0o644))
	install := strings.ReplaceAll(blocks("sh")[0], "URL", "file://"+filepath.Join(folder, "repository"))
	output := run("shop", "go mod init shop\n"+install+"go test -race -vet=off -v .")
	for _, line := range []string{"\ncharged <nil>\n", "\n7 <nil>\n", "\nclosed 1 ", "\n<nil> <nil>\n", "--- PASS: TestAnOpenCircuit"} {
		if !strings.Contains(output, line) {
			t.Errorf("the output lacks %q:\n%s", line, output)
		}
	}
	equal(t, status(t, newClient(t, config).MustCircuit(Settings{Name: "payments"})).Totals, Totals{Successes: 1})
}
