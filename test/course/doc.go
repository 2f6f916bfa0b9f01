// Package course follows docs/course.md as a student does, on the small dataset of its rehearsal.
package course
