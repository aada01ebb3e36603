/**
 * Undo and redo. They step through the current game, and at either end continue into the game that
 * came before or after it, so that starting a game never loses a schedule.
 *
 * @import { Game } from "./game.js"
 */

export class UndoHistory {
  /** @param {Game} game */
  constructor(game) {
    this.games = [game];
    this.index = 0;
  }

  get game() {
    return this.games[this.index];
  }

  get hasEarlierGame() {
    return this.index > 0;
  }

  get canUndo() {
    return this.game.position > 0 || this.hasEarlierGame;
  }

  get canRedo() {
    return this.game.position < this.game.steps.length || this.index < this.games.length - 1;
  }

  undo() {
    if (this.game.position > 0) {
      this.game.position -= 1;
    } else if (this.canUndo) {
      this.index -= 1;
    }
  }

  redo() {
    if (this.game.position < this.game.steps.length) {
      this.game.position += 1;
    } else if (this.canRedo) {
      this.index += 1;
    }
  }

  /**
   * Apply a move and discard the redo history. An impossible move is ignored.
   *
   * @param {string} move
   */
  play(move) {
    if (this.game.play(move)) {
      this.games = this.games.slice(0, this.index + 1);
    }
  }

  /**
   * Switch to a new game. Empty games and all but the last of a series of demos are dropped, so
   * that they do not bury the user's own schedule.
   *
   * @param {Game} game
   */
  start(game) {
    const isDisposable = this.game.steps.length === 0 || (this.game.isDemo && game.isDemo);
    if (!isDisposable) {
      this.index += 1;
    }
    this.games = [...this.games.slice(0, this.index), game];
  }
}
