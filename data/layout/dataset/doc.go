// Package dataset holds the state of opening one dataset (Reader): its scan, its opened tables, the
// user's choices and the summary. It also compares images, and builds the alternatives that questions
// offer. It must not import detect, inventory or check, which share it.
package dataset
