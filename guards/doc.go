// Package guards tests the project as a whole: the imports between its packages, the links and
// references in its docs, and that no consumer of the configuration overlooks a setting.
package guards
