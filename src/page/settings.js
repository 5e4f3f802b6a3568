// Language and theme: those of the browser until the reader chooses others, which the browser then remembers.

const preferred = (key, usual, other, prefersOther) => {
  const stored = localStorage.getItem(key);
  return (stored ? stored === other : prefersOther) ? other : usual;
};

export const settings = {
  get locale() {
    return preferred('locale', 'en-GB', 'zh-CN', navigator.language.startsWith('zh'));
  },
  get theme() {
    return preferred('theme', 'light', 'dark', matchMedia('(prefers-color-scheme: dark)').matches);
  },
  toggleLocale() {
    localStorage.setItem('locale', this.locale === 'zh-CN' ? 'en-GB' : 'zh-CN');
  },
  toggleTheme() {
    localStorage.setItem('theme', this.theme === 'dark' ? 'light' : 'dark');
  },
};
