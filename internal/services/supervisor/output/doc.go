// Package output collects the standard output and error of a service's programs. It appends them to
// a rotated log file, keeps the most recent part in memory, and streams them to readers.
//
// Neither a full disk nor a slow reader blocks a program: the file loses the text, and the reader is
// disconnected. An upgrade of the supervisor loses no output. The old process calls Pause and Save,
// further output waits in the pipe, and the new process calls Resume.
//
// The package is empty on systems other than Linux.
package output
