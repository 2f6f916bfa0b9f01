// Package tables reads a table, a text or JSON file with a row per image: its delimiter, its header and the
// columns that the rules determine. A list is a table that only selects images. The package reaches the
// images through a Resolver, and must not import dataset. Start reading at Table.
package tables
