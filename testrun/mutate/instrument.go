package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
)

// switchSource is added to the mutated package. If $MUTANTS_REACHED names a file, a test sets the byte of each mutant
// that it reaches. The file is mapped, so that this allocates nothing, and child processes count too.
const switchSource = `package %s

import ("os"; "strconv"; "syscall")

var activeMutant, _ = strconv.Atoi(os.Getenv("MUTANT"))

var reachedMutants = func() []byte {
	f, err := os.OpenFile(os.Getenv("MUTANTS_REACHED"), os.O_RDWR, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	size, _ := f.Seek(0, 2)
	all, err := syscall.Mmap(int(f.Fd()), 0, int(size), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	return all
}()

func mutant(number int) bool {
	if reachedMutants != nil && reachedMutants[number] == 0 {
		reachedMutants[number] = 1
	}
	return number == activeMutant
}
`

// mutation wraps a node in two texts. Their verb is the mutant's number.
type mutation struct{ name, before, after string }

// mutationsOf returns the mutations of a node, the outermost first.
func mutationsOf(n, parent ast.Node) (all []mutation) {
	negate := mutation{"negate", "(mutant(%d) != (", "))"}
	binary, _ := n.(*ast.BinaryExpr)
	isComparison := binary != nil && binary.Op.Precedence() == token.EQL.Precedence()
	switch p := parent.(type) {
	case *ast.BinaryExpr:
		switch {
		case binary != nil && binary.Op == p.Op: // its own operands are dropped
		case p.Op == token.LAND:
			all = append(all, mutation{"drop", "(mutant(%d) || (", "))"})
		case p.Op == token.LOR:
			all = append(all, mutation{"drop", "(!mutant(%d) && (", "))"})
		}
	case *ast.IfStmt:
		if n == p.Cond && !isComparison {
			all = append(all, negate)
		}
	case *ast.BlockStmt, *ast.CaseClause:
		if hasOnlyAnEffect(n) {
			all = append(all, mutation{"delete", "if !mutant(%d) { ", " }"})
		}
	}
	if isComparison {
		all = append(all, negate)
	}
	return all
}

func hasOnlyAnEffect(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return n.Tok != token.DEFINE
	case *ast.IncDecStmt, *ast.ExprStmt:
		return true
	}
	return false
}

// instrument adds the mutants of all functions to a file, and appends their descriptions to mutants. They are
// numbered from 1.
func instrument(name string, text []byte, mutants []string) ([]byte, []string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, nil, err
	}
	before, after := map[int]string{}, map[int]string{} // by offset
	ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
		if _, isDeclaration := n.(*ast.GenDecl); isDeclaration || len(stack) == 0 {
			return !isDeclaration
		}
		from, to := files.Position(n.Pos()), files.Position(n.End())
		for _, m := range mutationsOf(n, stack[len(stack)-1]) {
			source, _, _ := strings.Cut(string(text[from.Offset:to.Offset]), "\n")
			mutants = append(mutants, fmt.Sprintf("%v: %s %s", from, m.name, source))
			before[from.Offset] += fmt.Sprintf(m.before, len(mutants))
			after[to.Offset] = m.after + after[to.Offset]
		}
		return true
	})
	var out []byte
	for i, b := range text {
		out = append(append(out, after[i]+before[i]...), b)
	}
	return out, mutants, nil
}
