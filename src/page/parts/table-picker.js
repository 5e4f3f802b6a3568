// The schemas and tables of a source with their sizes, from which a new job's are chosen.

import { html, nothing } from '../vendor/lit-html.js';
import { bytes, count } from '../format.js';
import { say } from '../words.js';
import { table } from './text.js';

/** The filter finds the others. */
const ROWS_MAX = 200;

export class TablePicker {
  #schemas;
  #omitted;
  #wholeSchemas = new Set();
  /** Sets of single tables, by the name of their schema. */
  #tables = new Map();
  #expanded = new Set();
  #filter = '';

  /** Takes the answer of `browse`. What an `earlier` picker has chosen stays chosen, if it is still listed. */
  constructor({ schemas, omitted_schemas }, earlier) {
    this.#schemas = schemas;
    this.#omitted = omitted_schemas;
    if (earlier) {
      this.#wholeSchemas = earlier.#wholeSchemas;
      this.#tables = earlier.#tables;
    }
    if (schemas.length === 1) this.#expanded.add(schemas[0].name);
  }

  /** Returns the `[[tables]]` entries for what is chosen. */
  rules() {
    return this.#schemas.flatMap(({ name: schema, tables }) => {
      if (this.#wholeSchemas.has(schema)) return [{ schema }];
      return tables.filter(({ name }) => this.#tables.get(schema)?.has(name)).map(({ name }) => ({ schema, table: name }));
    });
  }

  view(draw) {
    if (!this.#schemas.length) return html`<p class="banner">${say('pick.none')}</p>`;
    const rows = this.#visibleRows();
    const omitted = this.#omitted + Math.max(0, rows.length - ROWS_MAX);
    const setFilter = ({ target }) => {
      this.#filter = target.value;
      draw();
    };
    return html`
      <input type="search" class="filter" placeholder=${say('tables.filter')} aria-label=${say('tables.filter')}
        .value=${this.#filter} @input=${setFilter}>
      ${table('pick', ['name', 'rows', 'size'], rows.slice(0, ROWS_MAX).map((row) => this.#row(row, draw)))}
      <p class="more">${omitted ? say('tables.omitted', { n: omitted }) : nothing} ${say('pick.hint')}</p>`;
  }

  #visibleRows() {
    const filter = this.#filter.trim().toLowerCase();
    return this.#schemas.flatMap((schema) => {
      const matching = schema.tables.filter(({ name }) => `${schema.name}.${name}`.toLowerCase().includes(filter));
      if (!matching.length && !schema.name.toLowerCase().includes(filter)) return [];
      const isExpanded = this.#expanded.has(schema.name) || !schema.name.toLowerCase().includes(filter);
      return [{ schema, isExpanded }, ...(isExpanded ? matching.map((entry) => ({ schema, entry })) : [])];
    });
  }

  #row({ schema, entry, isExpanded }, draw) {
    const toggle = (set, name) => () => {
      if (!set.delete(name)) set.add(name);
      draw();
    };
    if (!this.#tables.has(schema.name)) this.#tables.set(schema.name, new Set());
    const chosen = this.#tables.get(schema.name);
    const isWhole = this.#wholeSchemas.has(schema.name);
    const { name, rows, bytes: size } = entry ?? schema;
    const checkbox = html`<label><input type="checkbox" .checked=${isWhole || Boolean(entry && chosen.has(name))}
      .indeterminate=${!entry && !isWhole && chosen.size > 0} ?disabled=${entry && isWhole}
      @change=${toggle(entry ? chosen : this.#wholeSchemas, name)}> ${name}</label>`;
    const expander = html`<button aria-expanded=${isExpanded} ?disabled=${!schema.tables.length} @click=${toggle(this.#expanded, name)}>
      ${say('pick.tables', { n: schema.table_count })}</button>`;
    return html`<tr class=${entry ? 'nested' : ''}>
      <th scope="row">${checkbox}${entry ? nothing : expander}</th><td>${count(rows)}</td><td>${bytes(size)}</td>
    </tr>`;
  }
}
