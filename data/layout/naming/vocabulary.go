package naming

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
)

// The words by which the check recognises what a folder, a part of a name or a column is.
var (
	// GroupName: sets of similar images, which should stay in one split.
	GroupName = regexp.MustCompile(`(?i)^(patient|subject|lesion|person|group|video|vid|clip|study|case|slide|sequence|seq|scan|participant|individual)$`)
	// NumberedRecording: one of many patients or recordings. Persons and subjects may be classes.
	NumberedRecording = regexp.MustCompile(`(?i)^(patient|lesion|video|vid|clip|study|case|slide|sequence|seq|scan|session)[_ -]?(id)?[_ -]?\d`)
	// CaptureFolder: a day's folder, or one that a camera has numbered, as 100CANON.
	CaptureFolder = regexp.MustCompile(`^((19|20)\d\d[-_.]?[01]\d[-_.]?[0-3]\d|1\d\d[A-Z_]{5})$`)
	// longNumber and WordNetID: a serial number, and a class of ImageNet.
	longNumber = regexp.MustCompile(`\d\d`)
	WordNetID  = regexp.MustCompile(`^n\d{8}$`)
	// MaskWord: annotations that are stored as images.
	MaskWord = regexp.MustCompile(`^(masks?|segs?|segmentations?|segmaps?|gts?|groundtruths?|truth|labelids|labelmaps?|labels?|annotations?|annos?|trimaps?|mattes?|superpixels|depth)$`)
	// CopyWord: other versions of the same images.
	CopyWord = regexp.MustCompile(`^(copy|copies|kopie|copie|copia|backups?|bak|old|duplicates?|dup|thumbs?|thumbnails?|previews?|resized|small|aug|augmented|flipped|rotated|cropped|gr[ae]y|gr[ae]yscale|segmented|overlays?|(pre)?processed)$`)
	// DerivedWord: those of them that are no property of an original image.
	DerivedWord = regexp.MustCompile(`^(copy|copies|kopie|copie|copia|backups?|duplicates?|thumbnails?|resized|aug|augmented|augmentations?|flipped|rotated|cropped)$`)
	// CopyMark: those of them that are no property of an image in a column either.
	CopyMark = regexp.MustCompile(`(?i)^(augmented|augmentation|copy|duplicate)$`)
	// PlaceholderLabel: stands for a label that is not known.
	PlaceholderLabel = regexp.MustCompile(`(?i)^(\?+|-+|unlabell?ed|not[ _]labell?ed|no[ _]label|tbd|todo|(?-i:NA|\\N)|\[\])$`)
	// Abbreviation: class names such as EU.
	Abbreviation = regexp.MustCompile(`^[A-Z]{2}$`)
	// DocumentationName: folders with illustrations of a dataset.
	DocumentationName = regexp.MustCompile(`(?i)^(docs?|documentation|assets|figures?|figs|examples?|samples?|previews?|screenshots|plots|media|static|readme|runs|logs|outputs?|checkpoints|wandb|venv)$`)
	// UnlabeledName: folders of images that have no class yet.
	UnlabeledName = regexp.MustCompile(`^(unlabell?ed|unseen|unsorted|unclassified|uncategori[sz]ed|to ?(sort|label|predict|classify|review|check)|pred|predict|predictions?|inference|` +
		`not (yet )?(labell?ed|sorted|classified)( yet)?|no labels?|needs? (review|label(l?ing)?)|(new|untitled) folder|neuer ordner|nueva carpeta|nouveau dossier|新建文件夹)( (images?|imgs|data|set|photos))?$`)
	// DiscardedName: folders and cells that set images aside. Rejects and trash are also classes.
	DiscardedName = regexp.MustCompile(`^(to ?(delete|remove)|deleted|discarded|excluded?|do ?not ?use|dont use|unused|duplicates)( (images?|imgs|files|photos))?$`)
	// InclusionTitle: Boolean columns that select the images to use.
	InclusionTitle = regexp.MustCompile(`^(is_)?(usable|keep|included?)$`)
	// DevelopmentCohort and ExternalCohort: the training and the test set of a clinical study.
	DevelopmentCohort = regexp.MustCompile(`^(development|derivation|discovery)$`)
	ExternalCohort    = regexp.MustCompile(`^(external|replication|independent)$`)
	// MetadataTitleWord: columns that describe an image or its subject, besides metadataWord.
	MetadataTitleWord = regexp.MustCompile(`^(sex|gender|age|ethnicity|country|region|city|location|locali[sz]ation|anatom(y|ical)?|institution|make|model|manufacturer|vendor|lens|` +
		`photographer|author|annotator|owner|licen[cs]e|url|origin|weather|season|light(ing)?|exposure|iso|flash|angle|orientation|magnification|resolution|` +
		`width|height|size|format|modality|protocol|quality|blurry|time|timestamp|laterality|position)$`)
	// OriginTitle: columns that name where an image comes from.
	OriginTitle = regexp.MustCompile(`^(site|hospital|clinic|cent(er|re)|camera|device|scanner|date|batch|session|patient|licen[cs]e)(_?id)?$`)
	// ExclusionWord: lists of images that must not be used.
	ExclusionWord = regexp.MustCompile(`^(exclude[ds]?|exclusions?|blacklist|blocklist|ignored?|skip|bad|corrupt(ed)?|broken|duplicates?|removed?)$`)
	// metadataWord: circumstances of an image, which are rarely its class.
	metadataWord = regexp.MustCompile(`^(session|day|night|week|month|year|date|visit|site|hospital|clinic|cent(er|re)|lab|cam|camera|device|scanner|batch|part|run|take|trial|shard|chunk|fold|source|view|left|right|front|back|top|side|male|female|images?|imgs?|photos?|pics|frames?|raw|originals?)$`)
	// ClassWord: the text before the number of a class, as in grade2.
	ClassWord = regexp.MustCompile(`^(class|label|category|c|grade|stage|type|level|digit)$`)
	// LabelWord: a word in the title of labels.
	LabelWord = regexp.MustCompile(`^(labels?|class|classname|category|target|diagnosis|dx|gt|truth|groundtruth)$`)
	// CommentWord: columns that are often empty.
	CommentWord = regexp.MustCompile(`^(notes?|comments?|remarks?|description|unnamed)$`)
	// SplitWord and VagueSplitWord: titles of split columns. The latter are also those of sources.
	SplitWord      = regexp.MustCompile(`^(splits?|partition|k?folds?|cv)$`)
	VagueSplitWord = regexp.MustCompile(`^(set|subset|usage|phase|stage|mode)$`)
	// ListWord: a split and a word for its list, joined.
	ListWord = regexp.MustCompile(`(?i)(train|val|valid|test)(list|files|ids|idx|images|imgs|names)`)
	// SplitInName: the split in the name of a file, which other letters may follow.
	SplitInName = regexp.MustCompile(`(?i)train(ing)?|val(id(at(e|ion))?)?|test(ing)?`)
	// FillerWord: the words around a split in the title of a Boolean column.
	FillerWord = regexp.MustCompile(`^(is|in|for|use|used|set|flag|official|mask|image|img|data|sample|split|only)$`)
)

// HasMatchingWord reports whether one of the words of name matches re.
func HasMatchingWord(name string, re *regexp.Regexp) bool {
	words := SplitWords(name)
	return slices.ContainsFunc(words, re.MatchString) || re.MatchString(strings.Join(words, ""))
}

// IsNamedLikeMasks reports whether a name has a word for masks, and is no split such as seg_train.
func IsNamedLikeMasks(name string) bool {
	isSplit := HasWord(name, "seg") && GuessSplit(name) != ""
	return HasMatchingWord(name, MaskWord) && !isSplit
}

// IsMetadataName reports whether a folder is named like a session, a site or a patient.
func IsMetadataName(name string) bool {
	words := slices.DeleteFunc(SplitWords(name), func(w string) bool { return len(w) == 1 || w == "id" })
	isOther := func(w string) bool { return !metadataWord.MatchString(w) && !GroupName.MatchString(w) }
	return len(words) > 0 && !slices.ContainsFunc(words, isOther)
}

// AreCodes reports whether names are hexadecimal numbers, or differ only in a number of several digits
// that is not known to number classes.
func AreCodes(names []string) bool {
	isText := func(name string) bool {
		return strings.Trim(name, "0123456789abcdef") != "" || len(name) > 3 && !strings.ContainsAny(name, "0123456789")
	}
	isNoSerial := func(name string) bool {
		return !longNumber.MatchString(name) || WordNetID.MatchString(name) || HasMatchingWord(name, ClassWord)
	}
	if !slices.ContainsFunc(names, isText) {
		return true
	}
	return !slices.ContainsFunc(names, isNoSerial) && DifferOnlyInNumbering(names)
}

// IsMetadataTitle reports whether a column is titled like a circumstance of the images, such as the
// patient's sex, and not like labels.
func IsMetadataTitle(title string) bool {
	matches := func(re *regexp.Regexp) bool { return HasMatchingWord(title, re) }
	return !matches(LabelWord) && slices.ContainsFunc([]*regexp.Regexp{MetadataTitleWord, metadataWord, GroupName, CommentWord}, matches)
}

// GuessSplit returns the split that a value such as PublicTest, train_2 or tst suggests, or "".
func GuessSplit(value string) data.Split {
	if split, _ := data.ParseSplit(value); split != "" {
		return split
	}
	if split, _ := SplitFromName(value); split != "" {
		return split
	}
	return GuessUnusualSplit(value)
}

// GuessUnusualSplit returns the split that an abbreviated, foreign or misspelt name suggests, or "".
func GuessUnusualSplit(value string) data.Split {
	return cmp.Or(map[string]data.Split{
		"tr": data.Train, "trn": data.Train, "learn": data.Train, "fit": data.Train,
		"va": data.Val, "vl": data.Val, "vld": data.Val, "tune": data.Val, "te": data.Test, "ts": data.Test, "tst": data.Test,
		"entrenamiento": data.Train, "treino": data.Train, "treinamento": data.Train, "apprentissage": data.Train, "trainingsdaten": data.Train,
		"validacion": data.Val, "validación": data.Val, "validação": data.Val, "validierung": data.Val,
		"prueba": data.Test, "teste": data.Test, "testdaten": data.Test,
		"训练": data.Train, "训练集": data.Train, "訓練": data.Train, "学習": data.Train, "학습": data.Train, "обучение": data.Train, "entrainement": data.Train,
		"验证": data.Val, "验证集": data.Val, "驗證": data.Val, "検証": data.Val, "검증": data.Val, "валидация": data.Val,
		"测试": data.Test, "测试集": data.Test, "測試": data.Test, "テスト": data.Test, "테스트": data.Test, "тест": data.Test,
	}[strings.ToLower(value)], GuessMisspeltSplit(value))
}

// GuessMisspeltSplit returns the split whose name is one typing error away from value, or "". Most
// replaced letters and first letters give other words, such as nesting, tasting and raining.
func GuessMisspeltSplit(value string) data.Split {
	value = strings.ToLower(value)
	for _, name := range []string{"train", "training", "valid", "validation", "test", "testing"} {
		if value == "" || value[0] != name[0] || len(value) > len(name)+1 || plain.EditDistance(value, name) != 1 {
			continue
		}

		isSwapped := slices.Equal(slices.Sorted(slices.Values([]byte(value))), slices.Sorted(slices.Values([]byte(name))))
		changesLongNameLength := len(name) > len("train") && len(value) != len(name)
		if isSwapped || name == "validation" || changesLongNameLength {
			split, _ := data.ParseSplit(name)
			return split
		}
	}
	return ""
}

// IsGroupTitle reports whether a column is titled like the identifier of a patient, a video or the like.
func IsGroupTitle(title string) bool {
	return GroupName.MatchString(strings.TrimSuffix(strings.TrimSuffix(NormalizeTitle(title), "id"), "_"))
}
