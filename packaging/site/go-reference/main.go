// Reference writes the documentation of the client's public packages as static HTML, with the
// examples of their tests. It runs in clients/go, and takes the folder to write to.
//
// The package go/doc does the work, as it does for `go doc` and pkgsite. Those make no static pages.
package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/format"
	"go/parser"
	"go/printer"
	"go/token"
	"html/template"
	"log"
	"os"
	"path"
	"path/filepath"
	"strings"
)

const module = "brama.example/brama.git/clients/go"

// pages has the file of each public package, by its folder.
var pages = map[string]string{".": "index.html", "bramatest": "bramatest.html", "bramaotel": "bramaotel.html"}

//go:embed page.html
var layout string

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: reference FOLDER")
	}
	for folder, file := range pages {
		page, err := render(folder)
		if err == nil {
			err = os.WriteFile(filepath.Join(os.Args[1], file), page, 0o644)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
}

func render(folder string) ([]byte, error) {
	names, err := filepath.Glob(filepath.Join(folder, "*.go"))
	if err != nil {
		return nil, err
	}
	positions, files := token.NewFileSet(), make([]*ast.File, len(names))
	for index, name := range names {
		if files[index], err = parser.ParseFile(positions, name, nil, parser.ParseComments); err != nil {
			return nil, err
		}
	}
	documented, err := doc.NewFromFiles(positions, files, path.Join(module, folder))
	if err != nil {
		return nil, err
	}
	texts := documented.Printer()
	texts.DocLinkURL = address
	source := func(node any) (string, error) {
		var text strings.Builder
		err := format.Node(&text, positions, node)
		return text.String(), err
	}
	page, err := template.New("page").Funcs(template.FuncMap{
		// The printer escapes the text.
		"comment": func(text string) template.HTML { return template.HTML(texts.HTML(documented.Parser().Parse(text))) },
		"source":  source,
		"anchor":  anchor,
		"fields":  fields,
		"body": func(example *doc.Example) (string, error) {
			block, err := source(&printer.CommentedNode{Node: example.Code, Comments: example.Comments})
			return strings.TrimSpace(strings.ReplaceAll(strings.Trim(block, "{}"), "\n\t", "\n")), err
		},
	}).Parse(layout)
	if err != nil {
		return nil, err
	}
	var html bytes.Buffer
	if err := page.Execute(&html, documented); err != nil {
		return nil, fmt.Errorf("%s: %w", folder, err)
	}
	return html.Bytes(), nil
}

// anchor is such as "Circuit.Allow", as the links of doc comments expect.
func anchor(function *doc.Func) string {
	if function.Recv == "" {
		return function.Name
	}
	return strings.TrimPrefix(function.Recv, "*") + "." + function.Name
}

// fields lists the exported fields of a struct, since doc comments can link to them.
func fields(t *doc.Type) (names []*ast.Ident) {
	if structure, ok := t.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType); ok {
		for _, field := range structure.Fields.List {
			names = append(names, field.Names...)
		}
	}
	return names
}

// address is relative for the packages of this module, so the pages work below any URL.
func address(link *comment.DocLink) string {
	for folder, file := range pages {
		if link.ImportPath == path.Join(module, folder) {
			local := comment.DocLink{Recv: link.Recv, Name: link.Name}
			return file + local.DefaultURL("")
		}
	}
	return link.DefaultURL("https://pkg.go.dev")
}
