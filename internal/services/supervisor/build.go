package supervisor

import "debug/elf"

// ThisBinary refers to the running executable, even if the file at its original path has been
// replaced.
const ThisBinary = "/proc/self/exe"

// Build returns the Go build ID of the binary at path, which distinguishes even binaries with the
// same version. It returns "" if there is none.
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
	const header = 16 // ELF note header: sizes, type and "Go"
	return string(text[min(header, len(text)):])
}
