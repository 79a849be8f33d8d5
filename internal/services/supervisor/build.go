package supervisor

import "debug/elf"

// ThisBinary is the binary that runs. The one at its path may be another by now.
const ThisBinary = "/proc/self/exe"

// Build returns what tells a binary from all others, also from those that call themselves by the same version. "": nothing does.
func Build(path string) string {
	f, err := elf.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	note := f.Section(".note.go.buildid")
	if note == nil {
		return ""
	}
	text, _ := note.Data()
	const header = 16 // sizes, type and "Go"
	return string(text[min(header, len(text)):])
}
