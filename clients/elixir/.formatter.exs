[inputs: ["{mix,.formatter}.exs", "{bench,conformance,lib,scripts,test}/**/*.{ex,exs}"]]
