package brama

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	modulePath = "brama.example/brama.git/clients/go"
	// The most source files of one package. The methods of a Gate cannot move to a subpackage.
	maxFiles = 27
)

// A layer is a package below internal/, with what it may know. The compiler forbids only cycles.
type layer struct {
	// The other layers that it may import.
	below []string
	// The names that it may use of the network's packages. With "*", it may use all.
	network []string
	// It may have go statements.
	startsGoroutines bool
}

var layers = map[string]layer{
	"base": {startsGoroutines: true},
	// It reads the errors and responses of these packages, and connects to nothing.
	"outcome": {below: []string{"base"}, network: []string{
		"net.Addr", "net.DNSError", "net.ErrClosed", "net.OpError", "net.TCPAddr", "url.Error", "url.PathUnescape",
		"http.CanonicalHeaderKey", "http.Header", "http.ParseTime", "http.Response", "http.StatusForbidden", "http.StatusServiceUnavailable",
		"http.StatusText",
	}},
	"admission": {below: []string{"base", "outcome"}},
	"transport": {below: []string{"base"}, network: []string{"*"}, startsGoroutines: true},
	// It makes its requests through transport.
	"session": {below: []string{"base", "outcome", "admission", "transport"}, startsGoroutines: true, network: []string{
		"http.MethodGet", "http.MethodPost", "http.StatusUnauthorized", "url.Values",
	}},
}

func isNetworkPackage(path string) bool {
	return path == "net" || path == "crypto/tls" || strings.HasPrefix(path, "net/")
}

func (l layer) check(t *testing.T, path string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	must(t, err)
	ofNetwork := map[string]bool{}
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		must(t, err)
		if strings.HasPrefix(imported, modulePath) && !slices.Contains(l.below, strings.TrimPrefix(imported, modulePath+"/internal/")) {
			t.Errorf("%s must not import %s", path, imported)
		} else if isNetworkPackage(imported) && !slices.Contains(l.network, "*") {
			if ofNetwork[filepath.Base(imported)] = true; l.network == nil || spec.Name != nil {
				t.Errorf("%s must not import %s, or not under another name", path, imported)
			}
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.GoStmt:
			if !l.startsGoroutines {
				t.Errorf("%s must not start a goroutine", path)
			}
		case *ast.SelectorExpr:
			if from, ok := node.X.(*ast.Ident); ok && ofNetwork[from.Name] && !slices.Contains(l.network, from.Name+"."+node.Sel.Name) {
				t.Errorf("%s must not use %s.%s", path, from.Name, node.Sel.Name)
			}
		}
		return true
	})
}

func TestEachLayerKnowsOnlyWhatIsBelowIt(t *testing.T) {
	files := map[string]int{}
	must(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		files[filepath.Dir(path)]++
		// The driver of the conformance suite and the generator of the reference are programs.
		if parts := strings.Split(filepath.ToSlash(path), "/"); parts[0] == "internal" && parts[1] != "driver" {
			if l, isLayer := layers[parts[1]]; isLayer {
				l.check(t, path)
			} else {
				t.Errorf("%s is in no layer", path)
			}
		}
		return nil
	}))
	for name := range layers {
		equal(t, files[filepath.Join("internal", name)] > 0, true)
	}
	for folder, count := range files {
		if count > maxFiles {
			t.Errorf("%s has %d source files", folder, count)
		}
	}
}
