"""LangGraph's fenced saver and its turns."""
