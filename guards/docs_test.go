package guards

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestLinksInDocsResolve checks each relative link in the Markdown files: its file must exist, and so must its heading.
func TestLinksInDocsResolve(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	code := regexp.MustCompile("`[^`\n]*`")
	checked := 0
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "testdata", "node_modules", "bin", "dist"}, d.Name()):
			return filepath.SkipDir
		case filepath.Ext(path) != ".md":
			return nil
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(prose(t, path), ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			checked++
			file, anchor, _ := strings.Cut(m[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which does not exist", path, m[1])
			} else if anchor != "" && !slices.Contains(anchors(prose(t, target)), anchor) {
				t.Errorf("%s links to %s, which has no such heading", path, m[1])
			}
		}
		return nil
	})
	if err != nil || checked < 100 {
		t.Errorf("checked %d links, error %v; want at least 100 and no error", checked, err)
	}
}

// prose returns a Markdown file without its code blocks.
func prose(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile("(?ms)^ *```.*?^ *```").ReplaceAllString(string(text), "")
}

// anchors returns the anchors that GitHub gives to the headings of a text.
func anchors(text string) (all []string) {
	punctuation := regexp.MustCompile(`[^\pL\pN_ -]`)
	count := map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(text, -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		count[anchor]++
		if count[anchor] > 1 {
			anchor += "-" + strconv.Itoa(count[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}

// TestPagesNamedOutsideTheManualExist checks the pages that messages, comments, examples, units and alerts name.
func TestPagesNamedOutsideTheManualExist(t *testing.T) {
	page := regexp.MustCompile(`\b(?:docs|share/doc/roost)/([\w/-]+\.md)\b`)
	checked := 0
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "node_modules", "bin", "dist"}, d.Name()):
			return filepath.SkipDir
		case !d.Type().IsRegular():
			return nil
		}
		text, err := os.ReadFile(path)
		for _, m := range page.FindAllSubmatch(text, -1) {
			checked++
			if _, err := os.Stat(filepath.Join("docs", string(m[1]))); err != nil {
				t.Errorf("%s names %s, which does not exist", path, m[0])
			}
		}
		return err
	})
	if err != nil || checked < 20 {
		t.Errorf("checked %d names of pages, error %v; want at least 20 and no error", checked, err)
	}
}

// TestTheArchitecturePageListsEveryFolder compares the page's table with the tree, in both directions. The packages inside a
// folder describe themselves; TestArchitecture checks that each has a doc comment.
func TestTheArchitecturePageListsEveryFolder(t *testing.T) {
	const page = "docs/dev/architecture.md"
	_, section, _ := strings.Cut(prose(t, page), "| folder |")
	table, _, _ := strings.Cut(section, "\n\n")
	var listed []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(table, -1) {
		listed = append(listed, m[1])
	}
	var want []string
	for _, folder := range strings.Fields(folders) {
		want = append(want, "internal/"+folder)
	}
	var outside []string
	for name, p := range load(t) {
		if name != "root" && !p.inside {
			outside = append(outside, group(name))
		}
	}
	slices.Sort(outside)
	want = append(want, slices.Compact(outside)...)
	if !slices.Equal(listed, want) {
		t.Errorf("%s lists the folders\n%q\nwant those of internal/ in import order, and then the others by name:\n%q", page, listed, want)
	}
}

func TestTheArchitecturePageListsEveryGroup(t *testing.T) {
	const page = "docs/dev/architecture.md"
	_, section, _ := strings.Cut(prose(t, page), "| group |")
	table, _, _ := strings.Cut(section, "\n\n")
	var listed []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|.*\\|(.*)\\|$").FindAllStringSubmatch(table, -1) {
		listed = append(listed, row[1])
		for _, below := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[2], -1) {
			listed = append(listed, row[1]+"/"+below[1])
		}
	}
	var want []string
	for name := range load(t) {
		if depth := strings.Count(name, "/"); (group(name) == "traffic" || group(name) == "plan") && (depth == 1 || depth == 2) {
			want = append(want, name)
		}
	}
	slices.Sort(listed)
	slices.Sort(want)
	if !slices.Equal(listed, want) {
		t.Errorf("%s lists the groups and packages\n%q\nwant\n%q", page, listed, want)
	}
}
